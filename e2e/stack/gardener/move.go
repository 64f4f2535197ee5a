package main

import (
	"context"
	"errors"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// destination prepares the second seed as gardenlet does: the same namespace and authorities, another bucket.
func (s *shoot) destination(ctx context.Context) (err error) {
	if s.next, err = newShoot(ctx, "second"); err != nil {
		return err
	}
	next, all := s.next, &corev1.SecretList{}
	if err := errors.Join(
		next.create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: s.namespace}}),
		s.client.List(ctx, all, client.InNamespace(s.namespace), client.MatchingLabels{"managed-by": "secrets-manager"}),
	); err != nil {
		return err
	}
	for _, secret := range all.Items {
		secret.ObjectMeta = metav1.ObjectMeta{Namespace: s.namespace, Name: secret.Name, Labels: secret.Labels}
		err = errors.Join(err, next.client.Create(ctx, &secret))
	}
	// The first node of the second cluster.
	next.bucket, next.keys, next.address = secondBucket, s.keys, "10.99.0.21:30079"
	outside := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.namespace, Name: "outside"},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeNodePort, Ports: []corev1.ServicePort{{Port: 2379, NodePort: 30079}},
			Selector: map[string]string{"quorate.dev/federation": "etcd-main", "app.kubernetes.io/component": "member"},
		},
	}
	return errors.Join(err, next.client.Create(ctx, outside), next.authorities(ctx, nil))
}

// both annotates the namespace in both seeds.
func (s *shoot) both(name, value string) step {
	return func(ctx context.Context) error {
		return steps(ctx, s.next.annotate(name, value), s.annotate(name, value))
	}
}

var joined = map[string]int{"seed": 3, "second": 2}

func (s *shoot) moveAndAbort(ctx context.Context) error {
	if err := s.destination(ctx); err != nil {
		return err
	}
	next := s.next
	next.main = next.etcd(constants.ETCDRoleMain, 3)
	// The adoption has added this field at the source.
	version := func(ctx context.Context) error {
		federation := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
			"metadata": map[string]any{"name": "etcd-main", "namespace": s.namespace},
		}}
		return until(ctx, "the FederatedEtcd", func() error { return next.patch(federation, `{"spec": {"version": "3.5"}}`)(ctx) })
	}
	if err := s.underLoad(ctx, s.both("move-from", "seed"), s.both("move-to", "second"), s.both("move", "Join"),
		next.main.Deploy, version, next.main.Wait, s.voters(joined)); err != nil {
		return err
	}
	return errors.Join(next.kept(ctx),
		s.underLoad(ctx, s.both("move", "Abort"), s.voters(map[string]int{"seed": 3}), next.running(0), s.deployMain(3)))
}

// move ends with a shoot that has only its second seed. Its API server is there from the second phase on.
func (s *shoot) move(ctx context.Context) error {
	next := s.next
	if err := s.underLoad(ctx, s.both("move", "Join"), s.voters(joined), next.deployMain(3)); err != nil {
		return err
	}
	if err := next.underLoad(ctx, s.both("move", "Complete"), next.voters(map[string]int{"second": 3}), s.running(0),
		s.main.Destroy, s.end, next.deployMain(3), next.backedUp); err != nil {
		return err
	}
	return steps(ctx, next.main.Destroy, next.end)
}
