package main

import (
	"context"
	"errors"
	"strings"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	utilclient "github.com/gardener/gardener/pkg/utils/kubernetes/client"
	corev1 "k8s.io/api/core/v1"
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
	return errors.Join(utilclient.ForceDeleteObjects(c, s.namespace, &corev1.SecretList{})(ctx),
		utilclient.ForceDeleteObjects(c, s.namespace, &corev1.ConfigMapList{})(ctx))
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
	other := s.clean(ctx, "other")
	return errors.Join(expect(other != nil && strings.Contains(other.Error(), "quorate keeps secrets"), "another account: %v", other),
		s.clean(ctx, "gardenlet"), s.end(ctx))
}
