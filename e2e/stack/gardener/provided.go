package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	secretsutils "github.com/gardener/gardener/pkg/utils/secrets"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// provided has no Etcd: a FederatedEtcd that runs with its own certificates gets a Secret in the form of cert-manager,
// keeps serving while that Secret is unusable, and returns to its own.
func (s *shoot) provided(ctx context.Context) error {
	server, first := etcd.GenerateServerCertificate(ctx, s.secrets, "plain", etcd.ClientServiceDNSNames("plain", s.namespace, false), nil)
	identity, second := s.identity(ctx)
	if err := errors.Join(first, second); err != nil {
		return err
	}
	authority, _ := s.secrets.Get(constants.SecretNameCAETCD)
	secret := &corev1.Secret{Name: "plain-server", Namespace: s.namespace, Data: server.Data}
	secret.Data["ca.crt"] = authority.Data[secretsutils.DataKeyCertificateBundle]
	plain := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
		"metadata": map[string]any{"name": "plain", "namespace": s.namespace},
		"spec":     map[string]any{"members": 1, "allowSingleVoter": true, "clusters": []any{map[string]any{"name": "seed"}}},
	}}
	create := func(ctx context.Context) error {
		return errors.Join(s.client.Create(ctx, secret), s.client.Create(ctx, plain))
	}
	patch := func(object client.Object, text string) func(context.Context) error {
		return func(ctx context.Context) error {
			return s.client.Patch(ctx, object, client.RawPatch(types.MergePatchType, []byte(text)))
		}
	}
	const setting = `{"spec": {"kubernetes": {"clientService": {"tls": %s}}}}`
	reports := func(reason, words string) func(context.Context) error {
		return func(ctx context.Context) error {
			return until(ctx, "status.clientTls "+reason, func() error {
				err := s.client.Get(ctx, client.ObjectKeyFromObject(plain), plain)
				alive, _, _ := unstructured.NestedInt64(plain.Object, "status", "arithmetic", "alive")
				status, _, _ := unstructured.NestedMap(plain.Object, "status", "clientTls")
				found, _ := status["reason"].(string)
				good := alive == 1 && found == reason && strings.Contains(fmt.Sprint(status["message"]), words)
				return errors.Join(err, expect(good, "%d alive, %v", alive, status))
			})
		}
	}
	// A backup needs the connections of agent and supervisor to etcd.
	serves := func(ctx context.Context) error {
		c, err := s.connect(ctx, "plain")
		if err != nil {
			return err
		}
		defer c.Close()
		return until(ctx, "a write and its backup", func() error {
			if err := (&keys{}).put(c); err != nil {
				return err
			}
			_, err := request(ctx, http.MethodGet, fmt.Sprintf("https://plain-client.%s:8080/snapshot/full", s.namespace), "", identity)
			return err
		})
	}
	refuses := func(ctx context.Context) error {
		unverified := identity.Clone()
		unverified.InsecureSkipVerify = true
		return until(ctx, "a refusal", func() error {
			_, err := request(ctx, http.MethodGet, fmt.Sprintf("https://plain-client.%s:2379/version", s.namespace), "", unverified)
			return expect(err != nil && strings.Contains(err.Error(), "unknown certificate authority"), "%v", err)
		})
	}
	now := fmt.Sprintf(`{"metadata": {"annotations": {"quorate.dev/reconcile": "%d"}}}`, time.Now().Unix())
	return steps(ctx, create, reports("", ""), refuses,
		patch(plain, fmt.Sprintf(setting, `{"secretName": "plain-server", "clientCA": {"secretName": "plain-server"}}`)),
		reports("Ready", ""), serves,
		patch(secret, `{"stringData": {"tls.key": "junk"}}`), patch(plain, now), reports("Invalid", "tls.key"), serves,
		patch(plain, fmt.Sprintf(setting, "null")), reports("", ""), refuses)
}
