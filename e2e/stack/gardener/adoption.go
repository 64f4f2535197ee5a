package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	clientv3 "go.etcd.io/etcd/client/v3"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

type step = func(context.Context) error

// The place of the members of etcd-druid; that of the others is their seed.
const druids = "druid"

func (s *shoot) patch(object client.Object, text string, values ...any) step {
	return func(ctx context.Context) error {
		return s.client.Patch(ctx, object, client.RawPatch(types.MergePatchType, fmt.Appendf(nil, text, values...)))
	}
}

func (s *shoot) annotate(name, value string) step {
	namespace := &corev1.Namespace{Name: s.namespace}
	const text = `{"metadata": {"labels": {%q: "true"}, "annotations": {%q: %q}}}`
	return s.patch(namespace, text, optInLabel, "quorate.dev/"+name, value)
}

// members lists the voters by their place, and those of etcd-druid by their id. A learner has the place "learner".
func members(ctx context.Context, c *clientv3.Client) (places map[string]int, olds []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	list, err := c.MemberList(ctx)
	if err != nil {
		return nil, nil, err
	}
	places = map[string]int{}
	for _, member := range list.Members {
		place, _, _ := strings.Cut(strings.TrimPrefix(member.PeerURLs[0], "https://etcd-main-"), "-")
		if strings.Contains(member.PeerURLs[0], ".etcd-main-peer.") {
			place, olds = druids, append(olds, member.ID)
		}
		if member.IsLearner {
			place = "learner"
		}
		places[place]++
	}
	return places, olds, nil
}

// voters waits for exactly these voters. No member of etcd-druid may appear meanwhile that was not there at first.
func (s *shoot) voters(wanted map[string]int) step {
	return func(ctx context.Context) error {
		c, err := s.connect(ctx, "etcd-main")
		if err != nil {
			return err
		}
		defer c.Close()
		var stranger error
		err = until(ctx, fmt.Sprint("the voters ", wanted), func() error {
			places, olds, err := members(ctx, c)
			if s.keys.olds == nil {
				s.keys.olds = olds
			}
			if slices.ContainsFunc(olds, func(id uint64) bool { return !slices.Contains(s.keys.olds, id) }) {
				stranger = fmt.Errorf("a pod of etcd-druid has added itself: %x", olds)
			}
			return errors.Join(err, expect(fmt.Sprint(places) == fmt.Sprint(wanted), "there are %v", places))
		})
		return errors.Join(err, stranger)
	}
}

// running waits for a number of pods of etcd-main, all of them ready.
func (s *shoot) running(count int) step {
	return func(ctx context.Context) error {
		return until(ctx, fmt.Sprint(count, " pods"), func() error {
			pods, err := s.pods(ctx, "main")
			all := len(pods)
			pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool {
				ready := func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }
				return pod.DeletionTimestamp != nil || !slices.ContainsFunc(pod.Status.Conditions, ready)
			})
			return errors.Join(err, expect(all == count && len(pods) == count, "%d of %d are ready", len(pods), all))
		})
	}
}

func (s *shoot) oldSet() *appsv1.StatefulSet {
	return &appsv1.StatefulSet{Namespace: s.namespace, Name: "etcd-main"}
}

// untouched: nobody has changed the StatefulSet since etcd-druid created it.
func (s *shoot) untouched(ctx context.Context) error {
	set := s.oldSet()
	err := s.client.Get(ctx, client.ObjectKeyFromObject(set), set)
	return errors.Join(err, expect(set.Generation == 1 && len(set.Annotations) == 0, "the StatefulSet is changed: %+v", set.ObjectMeta))
}

// denied expects that the fence denies a change.
func denied(change step) step {
	return func(ctx context.Context) error {
		err := change(ctx)
		return expect(apierrors.IsForbidden(err) && strings.Contains(err.Error(), "quorate runs this etcd"), "not refused: %v", err)
	}
}

func (s *shoot) deployThree(ctx context.Context) error {
	return steps(ctx, s.deployMain(3), s.voters(map[string]int{druids: 3}), s.untouched)
}

func (s *shoot) join(ctx context.Context) error {
	s.druid = false
	return s.underLoad(ctx, s.annotate("adopt", "Join"), s.voters(map[string]int{druids: 3, "seed": 2}), s.amongMembers)
}

// fence: gardenlet removes all annotations and asks for a reconcile, and an old pod is restarted.
func (s *shoot) fence(ctx context.Context) error {
	before, err := s.main.Get(ctx)
	if err != nil {
		return err
	}
	before = before.DeepCopy()
	rollout := func(ctx context.Context) error {
		// Longer than etcd-druid takes for its next periodic pass.
		ctx, cancel := context.WithTimeout(ctx, 2*deadline)
		defer cancel()
		err := s.etcd(constants.ETCDRoleMain, 3).RolloutPeerCA(ctx)
		return expect(err != nil && strings.Contains(err.Error(), "quorate.dev/adopt"), "gardenlet does not wait for the adoption: %v", err)
	}
	asleep := func(ctx context.Context) error {
		after, err := s.main.Get(ctx)
		return errors.Join(err, expect(err != nil || after.Status.LastOperation.RunID == before.Status.LastOperation.RunID, "etcd-druid has run"))
	}
	status := func(ctx context.Context) error {
		return s.client.Status().Patch(ctx, before, client.RawPatch(types.MergePatchType, []byte(`{"status": {"replicas": 9}}`)))
	}
	restart := func(ctx context.Context) error {
		return s.client.Delete(ctx, &corev1.Pod{Namespace: s.namespace, Name: "etcd-main-1"})
	}
	return s.underLoad(ctx, restart, rollout, asleep, denied(status), s.untouched, s.voters(map[string]int{druids: 3, "seed": 2}), s.healthy(s.main))
}

// abort ends with an etcd that etcd-druid reconciles again.
func (s *shoot) abort(ctx context.Context) error {
	unmarked := func(ctx context.Context) error {
		return until(ctx, "the end of the fence", func() error {
			object, err := s.main.Get(ctx)
			if err != nil {
				return err
			}
			marks := fmt.Sprint(object.Finalizers, object.Annotations)
			return expect(!strings.Contains(marks, "quorate") && !strings.Contains(marks, "suspend"), "%s", marks)
		})
	}
	return s.underLoad(ctx, s.annotate("adopt", "Abort"), s.voters(map[string]int{druids: 3}), unmarked, s.running(3), s.deployMain(3), s.untouched)
}

func (s *shoot) complete(ctx context.Context) error {
	scale := s.patch(s.oldSet(), `{"spec": {"replicas": 3}}`)
	err := s.underLoad(ctx, s.annotate("adopt", "Complete"), s.voters(map[string]int{"seed": 3}), s.deployMain(3), s.running(3), denied(scale))
	if err != nil {
		return err
	}
	return s.snapshot(ctx)
}
