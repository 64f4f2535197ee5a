package main

import (
	"context"
	"errors"
	"strings"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	gardenlet "github.com/gardener/gardener/pkg/gardenlet/controller/shoot/shoot"
	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
)

// clean is the step of a forced deletion that precedes the deletion of the namespace, as this account of "garden".
func (s *shoot) clean(ctx context.Context, account string) error {
	rest, err := config.GetConfigWithContext("seed")
	if err != nil {
		return err
	}
	rest.Impersonate.UserName, rest.Impersonate.Groups = "system:serviceaccount:garden:"+account, []string{"system:masters"}
	c, err := client.New(rest, client.Options{})
	if err != nil {
		return err
	}
	return gardenlet.NewCleaner(logr.Discard(), c, nil, s.namespace).DeleteKubernetesResources(ctx)
}

// forceDelete has the steps of gardenlet's flow that concern etcd.
func (s *shoot) forceDelete(ctx context.Context) error {
	deleted := func(ctx context.Context) error {
		return errors.Join(s.main.WaitCleanup(ctx), s.events.WaitCleanup(ctx), s.clean(ctx, "gardenlet"))
	}
	return steps(ctx, s.kept, s.main.Destroy, s.events.Destroy, deleted, s.end)
}

// namesake: a new shoot with the name of a deleted one has another entry in the bucket, and none of the old data.
func (s *shoot) namesake(ctx context.Context) error {
	next := s.sibling()
	if err := next.beginAs(ctx, metav1.ObjectMeta{Name: s.namespace}, true); err != nil {
		return err
	}
	next.entry += "--namesake"
	empty := func(ctx context.Context) error {
		c, err := next.connect(ctx, "etcd-main")
		if err != nil {
			return err
		}
		defer c.Close()
		found, err := c.Get(ctx, key(0))
		return expect(err == nil && found.Count == 0 && found.Header.ClusterId != s.keys.cluster, "%v %v", found, err)
	}
	return steps(ctx, next.deployBoth, empty, next.writeBoth, next.destroy)
}

// forcedDeletion: gardenlet may delete the Secrets of quorate, and other accounts may not.
func (s *shoot) forcedDeletion(ctx context.Context) error {
	s = s.sibling()
	if err := s.begin(ctx, true); err != nil {
		return err
	}
	events := s.etcd(constants.ETCDRoleEvents, 1)
	if err := steps(ctx, events.Deploy, events.Wait, events.Destroy); err != nil {
		return err
	}
	// gardenlet also patches a Secret that still exists after its deletion, or exists again. A record that the agent
	// restores has no data at first.
	for name, data := range map[string]map[string]string{"held": {"key": "value"}, "empty": nil} {
		held := metav1.ObjectMeta{
			Namespace: s.namespace, Name: name, Finalizers: []string{"quorate.test/waits"},
			Labels: map[string]string{"app.kubernetes.io/managed-by": "quorate"},
		}
		if err := s.client.Create(ctx, &corev1.Secret{ObjectMeta: held, StringData: data}); err != nil {
			return err
		}
	}
	other := s.clean(ctx, "other")
	return errors.Join(expect(other != nil && strings.Contains(other.Error(), "quorate keeps secrets"), "another account: %v", other),
		s.clean(ctx, "gardenlet"), s.end(ctx))
}
