package main

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"

	druid "github.com/gardener/etcd-druid/api/core/v1alpha1"
	azure "github.com/gardener/gardener-extension-provider-azure/pkg/apis/config"
	"github.com/gardener/gardener-extension-provider-azure/pkg/webhook/seedprovider"
	core "github.com/gardener/gardener/pkg/apis/core/v1beta1"
	"github.com/gardener/gardener/pkg/client/kubernetes"
	clientset "github.com/gardener/gardener/pkg/client/kubernetes/fake"
	"github.com/gardener/gardener/pkg/component/gardener/resourcemanager"
	"github.com/gardener/gardener/pkg/gardenlet/operation"
	"github.com/gardener/gardener/pkg/gardenlet/operation/botanist"
	seedstate "github.com/gardener/gardener/pkg/gardenlet/operation/seed"
	shootstate "github.com/gardener/gardener/pkg/gardenlet/operation/shoot"
	"github.com/gardener/gardener/pkg/resourcemanager/webhook/crddeletionprotection"
	"github.com/gardener/gardener/pkg/resourcemanager/webhook/highavailabilityconfig"
	"github.com/go-logr/logr"
	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

// reconcileNamespace is gardenlet's first step for a shoot that tolerates the loss of a zone.
func (s *shoot) reconcileNamespace(ctx context.Context, optIn bool) error {
	b := botanist.Botanist{Operation: &operation.Operation{
		GardenClient:  fake.NewClientBuilder().WithScheme(kubernetes.GardenScheme).Build(),
		SeedClientSet: clientset.NewClientSetBuilder().WithClient(s.client).Build(),
		Seed:          &seedstate.Seed{},
		Shoot:         &shootstate.Shoot{ControlPlaneNamespace: s.namespace},
	}}
	b.Seed.SetInfo(&core.Seed{Spec: core.SeedSpec{Provider: core.SeedProvider{Type: s.cloud.name, Zones: []string{"seed-a", "seed-b", "seed-c"}}}})
	b.Shoot.SetInfo(&core.Shoot{Spec: core.ShootSpec{
		Extensions:   []core.Extension{{Type: "quorate", Disabled: new(!optIn)}},
		ControlPlane: &core.ControlPlane{HighAvailability: &core.HighAvailability{FailureTolerance: core.FailureTolerance{Type: "zone"}}},
	}})
	return b.DeployControlPlaneNamespace(ctx)
}

// ensureEtcd is the webhook of Azure's extension. Those of AWS and GCP set the same fields.
func ensureEtcd(ctx context.Context, asked admission.Request) admission.Response {
	object, ensurer := &druid.Etcd{}, seedprovider.NewEnsurer(&azure.ETCDStorage{Capacity: new(resource.MustParse("25Gi"))}, logr.Discard())
	err := errors.Join(json.Unmarshal(asked.Object.Raw, object), ensurer.EnsureETCD(ctx, nil, object, nil))
	changed, unwritten := json.Marshal(object)
	if err := errors.Join(err, unwritten); err != nil {
		return admission.Errored(http.StatusInternalServerError, err)
	}
	return admission.PatchResponseFromRaw(asked.Object.Raw, changed)
}

// withWebhooks serves those of gardener-resource-manager and of a provider during some work.
func (s *shoot) withWebhooks(ctx context.Context, work step) error {
	routes, decoder := http.NewServeMux(), admission.NewDecoder(kubernetes.SeedScheme)
	for path, handler := range map[string]admission.Handler{
		highavailabilityconfig.WebhookPath: &highavailabilityconfig.Handler{TargetClient: s.client, Decoder: decoder},
		crddeletionprotection.WebhookPath:  &crddeletionprotection.Handler{SourceReader: s.client, Decoder: decoder},
		"/provider":                        admission.HandlerFunc(ensureEtcd),
	} {
		routes.Handle(path, &admission.Webhook{Handler: handler})
	}
	server := httptest.NewTLSServer(routes)
	defer server.Close()
	served := func(_ *corev1.Secret, path string) registration.WebhookClientConfig {
		root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		return registration.WebhookClientConfig{URL: new(server.URL + path), CABundle: root}
	}
	named := metav1.ObjectMeta{Name: "seed"}
	mutating := &registration.MutatingWebhookConfiguration{ObjectMeta: named, Webhooks: []registration.MutatingWebhook{
		resourcemanager.NewHighAvailabilityConfigMutatingWebhook(nil, nil, nil, served),
		{
			Name: "provider.quorate.test", ClientConfig: served(nil, "/provider"), Rules: writesOf("etcds"),
			SideEffects: new(registration.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
		},
	}}
	validating := &registration.ValidatingWebhookConfiguration{
		ObjectMeta: named, Webhooks: resourcemanager.NewCRDDeletionProtectionValidatingWebhooks(nil, served),
	}
	err := errors.Join(s.client.Create(ctx, mutating), s.client.Create(ctx, validating))
	if err == nil {
		err = work(ctx)
	}
	return errors.Join(err, s.client.Delete(ctx, mutating), s.client.Delete(ctx, validating))
}

func writesOf(resource string) []registration.RuleWithOperations {
	return []registration.RuleWithOperations{{
		Operations: []registration.OperationType{registration.Create, registration.Update},
		APIGroups:  []string{"*"}, APIVersions: []string{"*"}, Resources: []string{resource},
	}}
}
