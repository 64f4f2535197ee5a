package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// among wants every entry of `wanted`, which must have one, in `found`.
func among(what string, wanted, found map[string]string) error {
	for name, value := range wanted {
		if found[name] != value {
			return fmt.Errorf("the %s lack %s=%s", what, name, value)
		}
	}
	return expect(len(wanted) > 0, "gardenlet has asked for no %s", what)
}

func same(what string, wanted, found any) error {
	return expect(equality.Semantic.DeepEqual(wanted, found), "%s: %v instead of %v", what, found, wanted)
}

// settings looks for what gardenlet has asked for in the pod, its volume, the Service and etcd itself.
func (s *shoot) settings(ctx context.Context) error {
	object, first := s.main.Get(ctx)
	identity, second := s.identity(ctx)
	pods, third := s.pods(ctx, "main")
	if err := errors.Join(first, second, third, expect(len(pods) == 1, "%d pods", len(pods))); err != nil {
		return err
	}
	wanted, pod, service, claim := object.Spec, pods[0], &corev1.Service{}, &corev1.PersistentVolumeClaim{}
	container := slices.IndexFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == "etcd" })
	volume := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
	if container < 0 || volume < 0 {
		return fmt.Errorf("%s has no container etcd, or no claim", pod.Name)
	}
	named := func(name string) client.ObjectKey { return client.ObjectKey{Namespace: s.namespace, Name: name} }
	metrics, err := request(ctx, http.MethodGet, fmt.Sprintf("https://etcd-main-client.%s:2379/metrics", s.namespace), "", identity)
	if err := errors.Join(err,
		s.client.Get(ctx, named("etcd-main-client"), service),
		s.client.Get(ctx, named(pod.Spec.Volumes[volume].PersistentVolumeClaim.ClaimName), claim),
	); err != nil {
		return err
	}
	// The case "policies" checks what those with ports bring about.
	annotations := maps.Clone(wanted.Etcd.ClientService.Annotations)
	maps.DeleteFunc(annotations, func(name, _ string) bool { return strings.HasSuffix(name, "-allowed-ports") })
	quota := fmt.Sprint("etcd_server_quota_backend_bytes ", float64(wanted.Etcd.Quota.Value()))
	err = errors.Join(
		among("labels of the pod", wanted.Labels, pod.Labels),
		among("annotations of the pod", wanted.Annotations, pod.Annotations),
		among("annotations of the Service", annotations, service.Annotations),
		same("the resources", wanted.Etcd.Resources.Requests, pod.Spec.Containers[container].Resources.Requests),
		same("the volume", wanted.StorageCapacity, claim.Spec.Resources.Requests.Storage()),
		same("the priority", priority, pod.Spec.PriorityClassName),
		expect(strings.Contains(metrics, quota), "the quota is not %s", wanted.Etcd.Quota),
	)
	if s.druid {
		// It leaves the spreading to a webhook of Gardener, and the defragmentation to its sidecar.
		return err
	}
	spread := slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(rule corev1.TopologySpreadConstraint) bool {
		return rule.TopologyKey == corev1.LabelTopologyZone && rule.WhenUnsatisfiable == corev1.DoNotSchedule && rule.MinDomains != nil
	})
	federated := s.federation()
	return errors.Join(err, expect(spread, "the pods are not spread over zones"),
		s.client.Get(ctx, named("etcd-main"), federated),
		expect(at(federated.Object, "spec maintenance windows") != nil, "there is no maintenance window"))
}
