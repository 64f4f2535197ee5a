package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	"github.com/gardener/gardener/pkg/component/shared"
	secretsmanager "github.com/gardener/gardener/pkg/utils/secrets/manager"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func (s *shoot) deployBoth(ctx context.Context) error {
	s.events = s.etcd(constants.ETCDRoleEvents, 1)
	if err := steps(ctx, s.events.Deploy, s.deployMain(1), s.events.Wait); err != nil {
		return errors.Join(err, errNoEtcd)
	}
	return steps(ctx, s.healthy(s.main), s.healthy(s.events))
}

func (s *shoot) writeBoth(ctx context.Context) error {
	events, err := s.connect(ctx, "etcd-events")
	if err != nil {
		return err
	}
	defer events.Close()
	return errors.Join((&keys{}).put(events), s.underLoad(ctx))
}

// monitoring follows the ServiceMonitor and the autoscaler that gardenlet has created.
func (s *shoot) monitoring(ctx context.Context) error {
	monitor, services, scale := &monitoringv1.ServiceMonitor{}, &corev1.ServiceList{}, &autoscalingv1.Scale{}
	object, first := s.main.Get(ctx)
	identity, second := s.identity(ctx)
	pods, third := s.pods(ctx, "main")
	if err := errors.Join(first, second, third, expect(len(pods) == 1, "%d pods", len(pods))); err != nil {
		return err
	}
	if err := errors.Join(
		s.client.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: "shoot-etcd-main"}, monitor),
		s.client.List(ctx, services, client.InNamespace(s.namespace), client.MatchingLabels(monitor.Spec.Selector.MatchLabels)),
		expect(len(services.Items) == 1, "the monitor selects %d Services", len(services.Items)),
		s.client.SubResource("scale").Get(ctx, object, scale),
	); err != nil {
		return err
	}
	selector, err := labels.Parse(scale.Status.Selector)
	if err != nil || selector.Empty() || !selector.Matches(labels.Set(pods[0].Labels)) || scale.Status.Replicas != 1 {
		return fmt.Errorf("the autoscaler finds no pod with %+v", scale.Status)
	}
	urls := map[string]string{}
	for _, port := range services.Items[0].Spec.Ports {
		urls[port.Name] = fmt.Sprintf("https://etcd-main-client.%s:%d/metrics", s.namespace, port.Port)
	}
	wanted := map[string]string{"client": "etcd_server_is_leader 1", "backuprestore": `etcdbr_snapshot_required{kind="Incr"} 0`}
	if s.druid {
		// Its last writes have no backup for five minutes.
		wanted["backuprestore"] = `etcdbr_snapshot_required{kind="Incr"}`
	}
	for _, endpoint := range monitor.Spec.Endpoints {
		if err := until(ctx, "the metrics of port "+endpoint.Port, func() error {
			text, err := request(ctx, http.MethodGet, urls[endpoint.Port], "", identity)
			return errors.Join(err, expect(strings.Contains(text, wanted[endpoint.Port]), "no %s", wanted[endpoint.Port]))
		}); err != nil {
			return err
		}
	}
	if err := until(ctx, "the time of the full snapshot", func() error {
		text, err := request(ctx, http.MethodGet, urls["backuprestore"], "", identity)
		found := regexp.MustCompile(`etcdbr_snapshot_latest_timestamp\{kind="Full"\} (\S+)`).FindStringSubmatch(text)
		if found == nil || !strings.Contains(text, `etcdbr_snapshot_required{kind="Full"}`) {
			return errors.Join(err, errors.New("no metrics of full snapshots"))
		}
		seconds, err := strconv.ParseFloat(found[1], 64)
		return errors.Join(err, expect(time.Since(time.Unix(int64(seconds), 0)).Abs() < time.Hour, "%s", found[0]))
	}); err != nil || s.druid {
		return err
	}
	_, err = request(ctx, http.MethodGet, urls["backuprestore"], "", &tls.Config{RootCAs: identity.RootCAs})
	return expect(err != nil && strings.Contains(err.Error(), "401"), "metrics without a certificate: %v", err)
}

// backups lists the full snapshots in the bucket, and the marks of final ones.
func (s *shoot) backups(ctx context.Context) ([]string, error) {
	folder := "quorate-main"
	if s.druid {
		folder = "etcd-main"
	}
	url := fmt.Sprintf("%s/%s?prefix=%s/%s/", os.Getenv("BUCKET"), s.bucket, s.entry, folder)
	text, err := request(ctx, http.MethodGet, url, "", nil)
	return regexp.MustCompile(`/(data/|final/|Full-)[^<]+`).FindAllString(text, -1), err
}

func (s *shoot) backedUp(ctx context.Context) error {
	return until(ctx, "the first backup", func() error {
		s.hurry(ctx)
		object, err := s.main.Get(ctx)
		files, unlisted := s.backups(ctx)
		if err != nil || unlisted != nil {
			return errors.Join(err, unlisted)
		}
		return expect(len(files) > 0 && strings.Contains(fmt.Sprint(object.Status.Conditions), "BackupReady True"), "%+v", object.Status)
	})
}

// snapshot expects another full snapshot in the bucket, and its mark, as soon as gardenlet's call has returned.
func (s *shoot) snapshot(ctx context.Context) error {
	full, mark := "/data/", "/final/"
	if s.druid {
		full, mark = "/Full-", ".final"
	}
	if err := s.backedUp(ctx); err != nil {
		return err
	}
	before, first := s.backups(ctx)
	err := errors.Join(s.underLoad(ctx), shared.SnapshotEtcd(ctx, s.secrets, s.main))
	after, second := s.backups(ctx)
	added := fmt.Sprint(slices.DeleteFunc(after, func(file string) bool { return slices.Contains(before, file) }))
	both := strings.Contains(added, full) && strings.Contains(added, mark)
	return errors.Join(err, first, second, expect(both, "only %s is new", added), s.healthy(s.main)(ctx))
}

func (s *shoot) hibernate(ctx context.Context) error {
	for role, e := range map[string]etcd.Interface{"main": s.main, "events": s.events} {
		scale := func(replicas int32) func(context.Context) error {
			return func(ctx context.Context) error { return e.Scale(ctx, replicas) }
		}
		stopped := func(ctx context.Context) error {
			return until(ctx, "the end of the pods of "+role, func() error {
				pods, err := s.pods(ctx, role)
				return errors.Join(err, expect(len(pods) == 0, "%d are left", len(pods)))
			})
		}
		if err := steps(ctx, scale(0), e.Wait, stopped, scale(1), e.Wait, s.healthy(e)); err != nil {
			return err
		}
	}
	return s.kept(ctx)
}

func (s *shoot) oneToThree(ctx context.Context) error {
	return s.underLoad(ctx, s.deployMain(3), func(ctx context.Context) error {
		c, err := s.connect(ctx, "etcd-main")
		if err != nil {
			return err
		}
		defer c.Close()
		list, first := c.MemberList(ctx)
		pods, second := s.pods(ctx, "main")
		if err := errors.Join(first, second); err != nil {
			return err
		}
		voters, nodes := 0, map[string]bool{}
		for _, member := range list.Members {
			if !member.IsLearner {
				voters++
			}
		}
		for _, pod := range pods {
			nodes[pod.Spec.NodeName] = true
		}
		// Each node has a zone of its own. etcd-druid leaves the spreading to a webhook of Gardener.
		return errors.Join(expect(voters == 3 && (s.druid || len(nodes) == 3), "%d voters on %v", voters, nodes), s.healthy(s.main)(ctx))
	})
}

// evictable waits until the budgets of etcd-events allow between so many evictions.
func (s *shoot) evictable(least, most int32) step {
	return func(ctx context.Context) error {
		return until(ctx, "the budgets of etcd-events", func() error {
			all, allowed := &policyv1.PodDisruptionBudgetList{}, int32(0)
			err := s.client.List(ctx, all, client.InNamespace(s.namespace), client.MatchingLabels{"quorate.dev/federation": "etcd-events"})
			for _, budget := range all.Items {
				allowed += budget.Status.DisruptionsAllowed
			}
			return errors.Join(err, expect(least <= allowed && allowed <= most, "they allow %d", allowed))
		})
	}
}

// defaults: a new etcd has a minor that etcd-druid can take back, and only one with a store has backups.
func (s *shoot) defaults(ctx context.Context) (err error) {
	for name, backups := range map[string]bool{"etcd-main": true, "etcd-events": false} {
		found := s.federation()
		err = errors.Join(err, s.client.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: name}, found),
			same("the version of "+name, "3.5", at(found.Object, "spec version")),
			same("the backups of "+name, backups, at(found.Object, "status backup enabled")))
	}
	return errors.Join(err, s.evictable(1, 1)(ctx))
}

// highAvailability grows both etcds. At most the member whose turn it is stays evictable.
func (s *shoot) highAvailability(ctx context.Context) error {
	s.events = s.etcd(constants.ETCDRoleEvents, 3)
	return steps(ctx, s.events.Deploy, s.oneToThree, s.events.Wait, s.healthy(s.events), s.evictable(0, 1))
}

// admitted checks at each member whether it admits a client. It must hold as soon as gardenlet's wait has ended.
func (s *shoot) admitted(ctx context.Context, identity *tls.Config, wanted bool) error {
	pods, err := s.pods(ctx, "main")
	identity = identity.Clone()
	identity.ServerName = "etcd-main-client"
	for _, pod := range pods {
		url := "https://" + pod.Status.PodIP + ":2379/version"
		// The member that was restarted last may not listen yet.
		var answer error
		err = errors.Join(err, until(ctx, pod.Name, func() error {
			_, answer = request(ctx, http.MethodGet, url, "", identity)
			return expect(answer == nil || strings.Contains(answer.Error(), "tls: "), "%w", answer)
		}), expect((answer == nil) == wanted, "%s answers: %v", pod.Name, answer))
	}
	return errors.Join(err, expect(len(pods) == 3, "%d pods", len(pods)))
}

// rotate goes through both phases of a rotation of the shoot's authorities. The writer changes its certificates between
// them, as an API server does.
func (s *shoot) rotate(ctx context.Context) error {
	rotated := map[string]time.Time{constants.SecretNameCAETCD: time.Now(), constants.SecretNameCAETCDPeer: time.Now()}
	old, err := s.identity(ctx)
	if err != nil {
		return err
	}
	check := func(oldToo bool) func(context.Context) error {
		return func(ctx context.Context) error {
			next, err := s.identity(ctx)
			if err != nil {
				return err
			}
			old.RootCAs = next.RootCAs
			return errors.Join(s.admitted(ctx, next, true), s.admitted(ctx, old.Clone(), oldToo))
		}
	}
	prepare := func(ctx context.Context) error {
		return errors.Join(s.authorities(ctx, rotated), s.etcd(constants.ETCDRoleMain, 3).RolloutPeerCA(ctx))
	}
	complete := func(ctx context.Context) error { return s.authorities(ctx, rotated, secretsmanager.IgnoreOldSecrets()) }
	if err := s.underLoad(ctx, prepare, s.deployMain(3), check(true)); err != nil {
		return err
	}
	return s.underLoad(ctx, complete, s.deployMain(3), check(false))
}

// refusals: a copy from a bucket without backups, and a namespace that has not opted in.
func (s *shoot) refusals(ctx context.Context) error {
	moved, foreign := s.sibling(), s.sibling()
	if err := errors.Join(moved.begin(ctx, true), foreign.begin(ctx, false)); err != nil {
		return err
	}
	untouched := foreign.etcd(constants.ETCDRoleMain, 1)
	if err := untouched.Deploy(ctx); err != nil {
		return err
	}
	if err := moved.copyBackups(ctx, time.Second); err == nil || !strings.Contains(err.Error(), "has no backups") {
		return fmt.Errorf("the copy ended with: %v", err)
	}
	object, err := untouched.Get(ctx)
	if err != nil {
		return err
	}
	writtenBy := func(name string) bool {
		return slices.ContainsFunc(object.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
			return strings.Contains(entry.Manager, name)
		})
	}
	same := object.Annotations[constants.GardenerOperation] != "" && len(object.ManagedFields) == 1
	// If etcd-druid runs in this seed too, the object is its own.
	same = same || writtenBy("druid") && !writtenBy("quorate")
	return errors.Join(expect(same, "%+v", object.ManagedFields), steps(ctx, untouched.Destroy, moved.end, foreign.end))
}

// end deletes the namespace, and waits until it is gone.
func (s *shoot) end(ctx context.Context) error {
	namespace := &corev1.Namespace{Name: s.namespace}
	if err := s.client.Delete(ctx, namespace); err != nil {
		return err
	}
	return until(ctx, "the end of the namespace", func() error {
		err := s.client.Get(ctx, client.ObjectKeyFromObject(namespace), namespace)
		return expect(apierrors.IsNotFound(err), "%v %v", err, namespace.Status.Conditions)
	})
}

func (s *shoot) destroy(ctx context.Context) error {
	return steps(ctx, s.kept, s.main.Destroy, s.events.Destroy, s.end)
}
