package main

import (
	"context"
	"errors"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// destination prepares the second seed as gardenlet does: the same namespace and authorities, another bucket.
func (s *shoot) destination(ctx context.Context) (err error) {
	if s.next, err = newShoot(ctx, "second"); err != nil {
		return err
	}
	next, all := s.next, &corev1.SecretList{}
	if err := errors.Join(
		next.create(ctx, &corev1.Namespace{Name: s.namespace}),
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
		Namespace: s.namespace, Name: "outside",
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
		federation := s.federation()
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
	destroy := func(ctx context.Context) error {
		return until(ctx, "the permission to delete", func() error { return s.main.Destroy(ctx) })
	}
	if err := s.underLoad(ctx, s.both("move", "Join"), s.voters(joined), next.deployMain(3),
		denied(s.main.Destroy), denied(next.main.Destroy), denied(s.end)); err != nil {
		return err
	}
	if err := next.underLoad(ctx, s.both("move", "Complete"), next.voters(map[string]int{"second": 3}), s.running(0),
		destroy, s.arrived, s.end, denied(next.main.Destroy), next.arrived, next.deployMain(3), next.backedUp); err != nil {
		return err
	}
	return steps(ctx, next.main.Destroy, next.end)
}

// arrived ends the move in one seed.
func (s *shoot) arrived(ctx context.Context) error {
	namespace := &corev1.Namespace{Name: s.namespace}
	return s.patch(namespace, `{"metadata": {"annotations": {"quorate.dev/move": null}}}`)(ctx)
}
