package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// completeAtOnce adopts without the phase Join. Both programs have written backups afterwards.
func (s *shoot) completeAtOnce(ctx context.Context) error {
	if err := s.underLoad(ctx, s.backedUp); err != nil {
		return err
	}
	s.druid = false
	return s.complete(ctx)
}

// handOver writes the sealed backup of the hibernated etcd for etcd-backup-restore.
func (s *shoot) handOver(ctx context.Context) error {
	return until(ctx, "the sealed backup in the bucket", func() error {
		federation := s.federation()
		err := s.client.Get(ctx, client.ObjectKeyFromObject(federation), federation)
		if err != nil || at(federation.Object, "status hibernated sealed") != true {
			return errors.Join(err, fmt.Errorf("not sealed: %v", at(federation.Object, "status hibernated")))
		}
		entry := fmt.Sprintf("s3://%s/%s", s.bucket, s.entry)
		command := exec.CommandContext(ctx, os.Getenv("QUORATE"), "snapshot", "hand-over", entry+"/quorate-main", entry+"/etcd-main",
			"--revision", fmt.Sprint(at(federation.Object, "status hibernated revision")), "--final")
		command.Env = []string{
			"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_REGION=us-east-1", "AWS_ALLOW_HTTP=true",
			"AWS_ENDPOINT=" + os.Getenv("BUCKET"),
		}
		said, err := command.CombinedOutput()
		return expect(err == nil, "%w: %s", err, said)
	})
}

// remove deletes objects, and waits until they are gone.
func (s *shoot) remove(objects ...client.Object) step {
	return func(ctx context.Context) error {
		return until(ctx, "the end of the former objects", func() (left error) {
			for _, object := range objects {
				err := s.client.Delete(ctx, object)
				left = errors.Join(left, expect(apierrors.IsNotFound(err), "%s: %v", object.GetName(), err))
			}
			return left
		})
	}
}

// wayBack follows docs/gardener/migrate.md. A restore begins another etcd cluster.
func (s *shoot) wayBack(ctx context.Context) error {
	object, err := s.main.Get(ctx)
	if err != nil {
		return err
	}
	in := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: s.namespace, Name: name} }
	former := []client.Object{s.federation(), s.oldSet(), &corev1.Service{ObjectMeta: in("etcd-main-client")}}
	for ordinal := range 3 {
		former = append(former, &corev1.PersistentVolumeClaim{ObjectMeta: in(fmt.Sprint("main-etcd-etcd-main-", ordinal))})
	}
	scale := func(replicas int32) step {
		return func(ctx context.Context) error { return s.main.Scale(ctx, replicas) }
	}
	namespace := &corev1.Namespace{Name: s.namespace}
	if err := errors.Join(s.underLoad(ctx), steps(ctx, scale(0), s.main.Wait, s.running(0), s.handOver,
		s.patch(namespace, `{"metadata": {"labels": {%q: null}, "annotations": {"quorate.dev/adopt": null}}}`, optInLabel),
		s.patch(object.DeepCopy(), `{"metadata": {"finalizers": null, "annotations": {%q: null, %q: null}}}`,
			"druid.gardener.cloud/suspend-etcd-spec-reconcile", "druid.gardener.cloud/disable-etcd-component-protection"),
		s.remove(former...),
	)); err != nil {
		return err
	}
	s.druid, s.keys.cluster, s.keys.olds = true, 0, nil
	return steps(ctx, scale(1), s.main.Wait, s.kept, s.deployMain(3), s.voters(map[string]int{druids: 3}),
		func(ctx context.Context) error { return s.underLoad(ctx, s.backedUp) }, s.main.Destroy, s.end)
}
