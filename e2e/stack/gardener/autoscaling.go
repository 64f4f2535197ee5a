package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/utils/kubernetes/health"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	vpa "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	owners "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/target/controller_fetcher"
	selection "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/utils/vpa"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
)

// autoscaler names the one that gardenlet creates for etcd-main.
func (s *shoot) autoscaler() *vpa.VerticalPodAutoscaler {
	return &vpa.VerticalPodAutoscaler{Namespace: s.namespace, Name: "etcd-main"}
}

// deployLimited creates three members with a memory limit, which gardenlet itself never sets.
func (s *shoot) deployLimited(ctx context.Context) error {
	if err := s.deployMain(0)(ctx); err != nil {
		return err
	}
	object, err := s.main.Get(ctx)
	if err != nil {
		return err
	}
	const limited = `{"spec": {"replicas": 3, "etcd": {"resources": {"requests": {"memory": "500M"}, "limits": {"memory": "2G"}}}}}`
	return steps(ctx, s.patch(object, limited), s.main.Wait)
}

// limitRange: members start where a container must request more than the init container otherwise would.
func (s *shoot) limitRange(ctx context.Context) error {
	s = s.sibling()
	if err := s.begin(ctx, true); err != nil {
		return err
	}
	limits := &corev1.LimitRange{Namespace: s.namespace, Name: "least"}
	limits.Spec.Limits = []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Min: corev1.ResourceList{"memory": resource.MustParse("400M")}}}
	if err := errors.Join(s.client.Create(ctx, limits), s.deployLimited(ctx)); err != nil {
		return err
	}
	return steps(ctx, s.main.Destroy, s.end)
}

// leftToTheAgent asks the autoscaler's own selection whether it would update the members. It would do so only if its target
// were their StatefulSet.
func (s *shoot) leftToTheAgent(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	object := s.autoscaler()
	rest, first := config.GetConfigWithContext("seed")
	pods, second := s.pods(ctx, constants.ETCDRoleMain)
	if err := errors.Join(first, second, s.client.Get(ctx, client.ObjectKeyFromObject(object), object)); err != nil {
		return err
	}
	all := kubernetes.NewForConfigOrDie(rest)
	caches := informers.NewSharedInformerFactory(all, 0)
	fetcher := owners.NewControllerFetcher(rest, all, caches, time.Minute, time.Hour, 0, ctx.Done())
	caches.Start(ctx.Done())
	caches.WaitForCacheSync(ctx.Done())
	controls := func(object *vpa.VerticalPodAutoscaler) bool {
		candidates := []*selection.VpaWithSelector{{Vpa: object, Selector: labels.Everything()}}
		return selection.GetControllingVPAForPod(ctx, &pods[0], candidates, fetcher) != nil
	}
	direct, set := object.DeepCopy(), pods[0].OwnerReferences[0]
	direct.Spec.TargetRef = &autoscalingv1.CrossVersionObjectReference{APIVersion: set.APIVersion, Kind: set.Kind, Name: set.Name}
	return errors.Join(expect(!controls(object), "the autoscaler of the %s updates the members", object.Spec.TargetRef.Kind),
		expect(controls(direct), "the selection finds no autoscaler even for the %s", set.Kind))
}

// resize writes a recommendation as the recommender would, and waits until kubelet has given each member the memory
// `expected`. It returns the pods that were restarted, in their order.
func (s *shoot) resize(ctx context.Context, target, expected string) (restarted []string, err error) {
	run := func(pod corev1.Pod) string {
		if len(pod.Status.ContainerStatuses) == 0 || pod.DeletionTimestamp != nil || !health.IsPodReady(&pod) {
			return ""
		}
		return pod.Status.ContainerStatuses[0].ContainerID
	}
	const status = `{"status": {"recommendation": {"containerRecommendations": [{"containerName": "etcd", "target": {"cpu": "200m", "memory": %q}}]}}}`
	before, err := s.pods(ctx, constants.ETCDRoleMain)
	patch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, status, target))
	if err := errors.Join(err, s.client.Status().Patch(ctx, s.autoscaler(), patch)); err != nil {
		return nil, err
	}
	fewest := len(before)
	err = until(ctx, "members with "+expected, func() error {
		pods, err := s.pods(ctx, constants.ETCDRoleMain)
		if err != nil {
			return err
		}
		pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return run(pod) == "" })
		fewest = min(fewest, len(pods))
		for _, pod := range pods {
			same := slices.ContainsFunc(before, func(old corev1.Pod) bool { return run(old) == run(pod) })
			if !same && !slices.Contains(restarted, pod.Name) {
				restarted = append(restarted, pod.Name)
			}
			has := pod.Status.ContainerStatuses[0].Resources
			err = errors.Join(err, expect(has != nil && has.Requests.Memory().Equal(resource.MustParse(expected)), "%s has %v", pod.Name, has),
				expect(pod.Spec.InitContainers[0].Resources.Requests.Memory().Cmp(resource.MustParse(expected)) < 0, "the init container reserves more"))
		}
		return errors.Join(err, expect(len(pods) == 3, "%d members are ready", len(pods)))
	})
	return restarted, errors.Join(err, expect(fewest >= 2, "only %d members were ready", fewest))
}

func (s *shoot) inPlace(target, expected string) step {
	return func(ctx context.Context) error {
		restarted, err := s.resize(ctx, target, expected)
		return errors.Join(err, expect(len(restarted) == 0, "%v were restarted", restarted))
	}
}

func (s *shoot) growInPlace(ctx context.Context) error {
	return s.underLoad(ctx, s.leftToTheAgent, s.inPlace("700M", "700M"))
}

// restartAgents: the next agent changes each StatefulSet only for the next recommendation.
func (s *shoot) restartAgents(ctx context.Context) error {
	before, after := &appsv1.StatefulSetList{}, &appsv1.StatefulSetList{}
	gone := func() error {
		pods := &corev1.PodList{}
		err := s.client.List(ctx, pods, client.InNamespace(agents))
		old := slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool { return pod.DeletionTimestamp != nil })
		return errors.Join(err, expect(!old, "one of them runs"))
	}
	err := errors.Join(s.client.List(ctx, before, client.InNamespace(s.namespace)),
		s.client.DeleteAllOf(ctx, &corev1.Pod{}, client.InNamespace(agents)), until(ctx, "the end of the agents", gone),
		s.underLoad(ctx, s.inPlace("900M", "900M")), s.client.List(ctx, after, client.InNamespace(s.namespace)))
	once := func(old, next appsv1.StatefulSet) bool { return next.Generation <= old.Generation+1 }
	return errors.Join(err, expect(slices.EqualFunc(before.Items, after.Items, once), "the members were resized twice"))
}

// shrinkWithRestarts has an autoscaler for the FederatedEtcd that scales limits too, and a recommendation below its policy.
func (s *shoot) shrinkWithRestarts(ctx context.Context) error {
	const spec = `{"spec": {"targetRef": {"apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd"},
		"resourcePolicy": {"containerPolicies": [{"containerName": "*", "minAllowed": {"memory": "300M"}}]}}}`
	return s.underLoad(ctx, s.patch(s.autoscaler(), spec), s.leftToTheAgent, func(ctx context.Context) error {
		leader, err := s.leaderURL(ctx)
		if err != nil {
			return err
		}
		order, err := s.resize(ctx, "100M", "300M")
		last := len(order) == 3 && strings.Contains(leader, "//"+strings.TrimSuffix(order[2], "-0")+".")
		return errors.Join(err, expect(last, "%v were restarted, and %s was leader", order, leader))
	})
}

// leaderURL is the peer URL of the leader.
func (s *shoot) leaderURL(ctx context.Context) (string, error) {
	c, err := s.connect(ctx, "etcd-main")
	if err != nil {
		return "", err
	}
	defer c.Close()
	status, first := c.Status(ctx, c.Endpoints()[0])
	list, second := c.MemberList(ctx)
	if err := errors.Join(first, second); err != nil {
		return "", err
	}
	for _, member := range list.Members {
		if member.ID == status.Leader {
			return member.PeerURLs[0], nil
		}
	}
	return "", errors.New("there is no leader")
}
