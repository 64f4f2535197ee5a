package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gardener/gardener/pkg/resourcemanager/controller/networkpolicy"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// The test bed enforces no NetworkPolicy, so they are evaluated here, as for namespaces that deny everything else.
type policies []networkingv1.NetworkPolicy

func selects(selector *metav1.LabelSelector, found map[string]string) bool {
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	return selector == nil || err == nil && parsed.Matches(labels.Set(found))
}

// permits is whether a rule of a policy in this namespace covers the other end and the port.
func permits(namespace string, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort, other corev1.Pod, port int) bool {
	covers := func(peer networkingv1.NetworkPolicyPeer) bool {
		return peer.IPBlock == nil && (peer.NamespaceSelector != nil || other.Namespace == namespace) &&
			selects(peer.NamespaceSelector, map[string]string{corev1.LabelMetadataName: other.Namespace}) &&
			selects(peer.PodSelector, other.Labels)
	}
	return (len(peers) == 0 || slices.ContainsFunc(peers, covers)) &&
		slices.ContainsFunc(ports, func(one networkingv1.NetworkPolicyPort) bool { return one.Port.IntValue() == port })
}

func (all policies) connect(from, to corev1.Pod, port int) error {
	// Gardener does not close the namespace of the agent.
	leaves, arrives := from.Namespace == agents, false
	for _, policy := range all {
		of := func(pod corev1.Pod) bool {
			return pod.Namespace == policy.Namespace && selects(&policy.Spec.PodSelector, pod.Labels)
		}
		for _, rule := range policy.Spec.Egress {
			leaves = leaves || of(from) && permits(policy.Namespace, rule.To, rule.Ports, to, port)
		}
		for _, rule := range policy.Spec.Ingress {
			arrives = arrives || of(to) && permits(policy.Namespace, rule.From, rule.Ports, from, port)
		}
	}
	return expect(leaves && arrives, "%s does not reach %s:%d (egress %t, ingress %t)", from.Name, to.Name, port, leaves, arrives)
}

// derived has Gardener's own controller create the policies of the client Service, and returns all that there are.
func (s *shoot) derived(ctx context.Context) (policies, error) {
	controller := &networkpolicy.Reconciler{TargetClient: s.client, Recorder: &events.FakeRecorder{}}
	name, list := client.ObjectKey{Namespace: s.namespace, Name: "etcd-main-client"}, &networkingv1.NetworkPolicyList{}
	_, err := controller.Reconcile(ctx, reconcile.Request{NamespacedName: name})
	err = errors.Join(err, s.client.List(ctx, list))
	return list.Items, err
}

// caller creates a pod with a label that Gardener gives its clients of etcd. No scheduler starts it.
func (s *shoot) caller(ctx context.Context, namespace, name, label string) (corev1.Pod, error) {
	pod := corev1.Pod{
		Namespace: namespace, Name: name, Labels: map[string]string{"networking.resources.gardener.cloud/" + label: "allowed"},
		Spec: corev1.PodSpec{SchedulerName: "none", Containers: []corev1.Container{{Name: "none", Image: "quorate.test/none"}}},
	}
	err := client.IgnoreAlreadyExists(s.client.Create(ctx, &corev1.Namespace{Name: namespace}))
	return pod, errors.Join(err, until(ctx, "the pod "+name, func() error { return client.IgnoreAlreadyExists(s.client.Create(ctx, pod.DeepCopy())) }))
}

// amongMembers: each member reaches the others, and the agent reaches each one.
func (s *shoot) amongMembers(ctx context.Context) error {
	all, first := s.derived(ctx)
	pods, second := s.pods(ctx, "main")
	err := errors.Join(first, second, expect(len(pods) > 0, "no pods"))
	for _, to := range pods {
		for _, from := range pods {
			err = errors.Join(err, all.connect(from, to, 2380))
		}
		for _, port := range []int{2379, 2380, 8444} {
			err = errors.Join(err, all.connect(corev1.Pod{Namespace: agents, Name: "agent"}, to, port))
		}
	}
	return err
}

// policies: API server, monitoring and gardenlet reach their ports of the Service, and nobody else does.
func (s *shoot) policies(ctx context.Context) error {
	server, first := s.caller(ctx, s.namespace, "kube-apiserver", "to-etcd-main-client-tcp-2379")
	monitoring, second := s.caller(ctx, s.namespace, "prometheus", "to-all-scrape-targets")
	gardenlet, third := s.caller(ctx, "garden", "gardenlet", "to-all-shoots-etcd-main-client-tcp-8080")
	all, fourth := s.derived(ctx)
	pods, fifth := s.pods(ctx, "main")
	service := &corev1.Service{}
	err := errors.Join(first, second, third, fourth, fifth, expect(len(pods) > 0, "no pods"),
		s.client.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: "etcd-main-client"}, service))
	behind := map[int32]int{}
	for _, port := range service.Spec.Ports {
		behind[port.Port] = port.TargetPort.IntValue()
	}
	for _, pod := range pods {
		err = errors.Join(err, all.connect(server, pod, behind[2379]), all.connect(gardenlet, pod, behind[8080]),
			all.connect(monitoring, pod, behind[2379]), all.connect(monitoring, pod, behind[8080]))
		if all.connect(server, pod, behind[8080]) == nil {
			err = errors.Join(err, fmt.Errorf("%s may request snapshots of %s", server.Name, pod.Name))
		}
	}
	if err != nil || s.druid {
		return err
	}
	return s.amongMembers(ctx)
}
