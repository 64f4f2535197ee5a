package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	core "github.com/gardener/gardener/pkg/apis/core/v1beta1"
	"github.com/gardener/gardener/pkg/component/extensions/extension"
	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
)

// extension drives an Extension of the type quorate through all operations of gardenlet.
func (s *shoot) extension(ctx context.Context) error {
	s = s.sibling()
	if err := s.begin(ctx, false); err != nil {
		return err
	}
	wanted := extension.Extension{Timeout: extension.DefaultTimeout}
	wanted.Name, wanted.Namespace, wanted.Spec.Type = "quorate", s.namespace, "quorate"
	values := &extension.Values{Namespace: s.namespace, Extensions: map[string]extension.Extension{"quorate": wanted}}
	component := func(severe time.Duration) extension.Interface {
		return extension.New(logr.Discard(), s.client, values, 250*time.Millisecond, severe, extension.DefaultTimeout)
	}
	first, source, destination := component(time.Second), component(time.Minute), component(time.Minute)
	err := steps(ctx, first.DeployAfterKubeAPIServer, first.WaitAfterKubeAPIServer)
	if err == nil || !strings.Contains(err.Error(), optInLabel) {
		return fmt.Errorf("without the label it ends with: %v", err)
	}
	namespace := &corev1.Namespace{Name: s.namespace}
	restore := func(ctx context.Context) error { return destination.RestoreAfterKubeAPIServer(ctx, &core.ShootState{}) }
	return steps(ctx, s.patch(namespace, `{"metadata": {"labels": {%q: "true"}}}`, optInLabel),
		source.DeployAfterKubeAPIServer, source.WaitAfterKubeAPIServer,
		source.MigrateBeforeKubeAPIServer, source.WaitMigrateBeforeKubeAPIServer, source.Destroy, source.WaitCleanup,
		restore, destination.WaitAfterKubeAPIServer, destination.Destroy, destination.WaitCleanup, s.end)
}
