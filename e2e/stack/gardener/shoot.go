package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"github.com/Masterminds/semver/v3"
	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/client/kubernetes"
	"github.com/gardener/gardener/pkg/component"
	"github.com/gardener/gardener/pkg/component/autoscaling/vpa"
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	"github.com/gardener/gardener/pkg/component/extensions/crds"
	"github.com/gardener/gardener/pkg/component/observability/monitoring/prometheusoperator"
	"github.com/gardener/gardener/pkg/utils/kubernetes/health"
	secretsutils "github.com/gardener/gardener/pkg/utils/secrets"
	secretsmanager "github.com/gardener/gardener/pkg/utils/secrets/manager"
	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/discovery"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

const (
	// The namespace of the agent.
	agents     = "quorate-system"
	optInLabel = constants.LabelExtensionPrefix + "quorate"
	priority   = constants.PriorityClassNameShootControlPlane500
)

var errNoEtcd = errors.New("there is no etcd for the other cases")

// shoot is the part of gardenlet that is no package: the values of a control plane, and its authorities.
type shoot struct {
	client    client.Client
	seed      *semver.Version
	namespace string
	// More labels for its namespace.
	labels map[string]string
	// Where its backups are.
	cloud         cloud
	bucket, entry string
	secrets       secretsmanager.Interface
	main          etcd.Interface
	events        etcd.Interface
	keys          *keys
	// Whether etcd-druid runs its etcds.
	druid bool
	// The address of etcd-main if its name does not resolve here.
	address string
	// The same shoot in the second seed.
	next *shoot
}

func newShoot(ctx context.Context, seed string) (*shoot, error) {
	log.SetLogger(logr.Discard())
	rest, err := config.GetConfigWithContext(seed)
	if err != nil {
		return nil, err
	}
	c, err := client.New(rest, client.Options{Scheme: kubernetes.SeedScheme})
	if err != nil {
		return nil, err
	}
	server, err := discovery.NewDiscoveryClientForConfigOrDie(rest).ServerVersion()
	if err != nil {
		return nil, err
	}
	s := &shoot{client: c, seed: semver.MustParse(server.GitVersion), keys: &keys{}, cloud: plainS3}
	druid, first := etcd.NewCRD(c, s.seed)
	autoscaler, second := vpa.NewCRD(c, nil)
	monitoring, third := prometheusoperator.NewCRDs(c)
	extensions, fourth := crds.NewCRD(c, true, false)
	if err := errors.Join(first, second, third, fourth); err != nil {
		return nil, err
	}
	for _, definitions := range []component.DeployWaiter{druid, autoscaler, monitoring, extensions} {
		if err := steps(ctx, definitions.Deploy, definitions.Wait); err != nil {
			return nil, err
		}
	}
	class := &schedulingv1.PriorityClass{Name: priority}
	return s, client.IgnoreAlreadyExists(c.Create(ctx, class))
}

// sibling is another shoot in the same seed.
func (s *shoot) sibling() *shoot {
	return &shoot{client: s.client, seed: s.seed, labels: s.labels, cloud: s.cloud, keys: &keys{}}
}

// begin creates the namespace of a highly available control plane with its Secrets.
func (s *shoot) begin(ctx context.Context, optIn bool) error {
	return s.beginAs(ctx, metav1.ObjectMeta{GenerateName: "shoot--test--", Labels: maps.Clone(s.labels)}, optIn)
}

func (s *shoot) beginAs(ctx context.Context, namespace metav1.ObjectMeta, optIn bool) error {
	return errors.Join(s.create(ctx, &corev1.Namespace{ObjectMeta: namespace}), s.reconcileNamespace(ctx, optIn), s.authorities(ctx, nil))
}

// create creates a namespace with the credentials of its bucket.
func (s *shoot) create(ctx context.Context, namespace *corev1.Namespace) error {
	metav1.SetMetaDataLabel(&namespace.ObjectMeta, constants.GardenRole, constants.GardenRoleShoot)
	if err := s.client.Create(ctx, namespace); err != nil {
		return err
	}
	s.namespace, s.bucket, s.entry = namespace.Name, firstBucket, namespace.Name
	bucket := &corev1.Secret{
		Name: "etcd-backup", Namespace: s.namespace,
		StringData: maps.Clone(s.cloud.secret),
	}
	return s.client.Create(ctx, bucket)
}

// authorities starts a reconcile of the shoot; `rotated` has the times at which rotations began.
func (s *shoot) authorities(ctx context.Context, rotated map[string]time.Time, more ...secretsmanager.GenerateOption) (err error) {
	s.secrets, err = secretsmanager.New(ctx, logr.Discard(), clock.RealClock{}, s.client, "gardenlet",
		secretsmanager.WithNamespaces(s.namespace), secretsmanager.WithSecretNamesToTimes(rotated))
	if err != nil {
		return err
	}
	for _, name := range []string{constants.SecretNameCAETCD, constants.SecretNameCAETCDPeer} {
		authority := &secretsutils.CertificateSecretConfig{Name: name, CommonName: name, CertType: secretsutils.CACert}
		if _, err := s.secrets.Generate(ctx, authority, append(more, secretsmanager.Rotate(secretsmanager.KeepOld))...); err != nil {
			return err
		}
	}
	return nil
}

// etcd has the values that gardenlet's botanist sets.
func (s *shoot) etcd(role string, replicas int32) etcd.Interface {
	values := etcd.Values{
		Role: role, Class: etcd.ClassNormal, Replicas: &replicas, StorageCapacity: "10Gi",
		DefragmentationSchedule: new("7 3 * * *"), RuntimeKubernetesVersion: s.seed, PriorityClassName: priority,
		HighAvailabilityEnabled: replicas > 1, TopologyAwareRoutingEnabled: replicas > 1,
	}
	if role == constants.ETCDRoleMain {
		values.Class, values.StorageCapacity = etcd.ClassImportant, "25Gi"
		values.BackupConfig = &etcd.BackupConfig{
			Provider: s.cloud.name, Container: s.bucket, SecretRefName: "etcd-backup", Prefix: s.entry,
			FullSnapshotSchedule: "9 3 * * *",
		}
	}
	return s.component(values)
}

// hurry requests an incremental backup from etcd-druid, whose BackupReady is Unknown until the first one. That would
// take five minutes. Whoever waits for the condition tries again, so a failure is of no interest.
func (s *shoot) hurry(ctx context.Context) {
	if !s.druid {
		return
	}
	if identity, err := s.identity(ctx); err == nil {
		_, _ = request(ctx, http.MethodGet, fmt.Sprintf("https://etcd-main-client.%s:8080/snapshot/delta", s.namespace), "", identity)
	}
}

// healthy is the health check of a shoot. etcd-druid passes it only a while after gardenlet's wait.
func (s *shoot) healthy(e etcd.Interface) func(context.Context) error {
	return func(ctx context.Context) error {
		check := func() error {
			s.hurry(ctx)
			object, err := e.Get(ctx)
			if err != nil {
				return err
			}
			return health.CheckEtcd(object)
		}
		if s.druid {
			return until(ctx, "the health check", check)
		}
		return check()
	}
}

// deployMain reconciles etcd-main with the present authorities.
func (s *shoot) deployMain(replicas int32) func(context.Context) error {
	return func(ctx context.Context) error {
		s.main = s.etcd(constants.ETCDRoleMain, replicas)
		return steps(ctx, s.main.Deploy, s.main.Wait)
	}
}

// federation names the FederatedEtcd of etcd-main.
func (s *shoot) federation() *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: fields{
		"apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
		"metadata": fields{"name": "etcd-main", "namespace": s.namespace},
	}}
}

// pods are those of a role, by the labels that gardenlet has asked for.
func (s *shoot) pods(ctx context.Context, role string) ([]corev1.Pod, error) {
	list := &corev1.PodList{}
	err := s.client.List(ctx, list, client.InNamespace(s.namespace), client.MatchingLabels{"app": "etcd-statefulset", "role": role})
	return list.Items, err
}
