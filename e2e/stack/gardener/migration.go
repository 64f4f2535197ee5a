package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	druid "github.com/gardener/etcd-druid/api/core/v1alpha1"
	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/component/etcd/copybackupstask"
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	"github.com/gardener/gardener/pkg/component/shared"
	"github.com/go-logr/logr"
	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// The buckets of two seeds.
const firstBucket, secondBucket = "backups", "second"

// Backups that etcd-backup-restore has written, up to revision 411, without a final snapshot.
const ofDruid = "src/snapshot/tests/fixtures/etcd-backup-restore/gzip/x/v2/*"

// copyBackups does what gardenlet does at the destination of a migration, before it creates etcd-main.
func (s *shoot) copyBackups(ctx context.Context, wait time.Duration) error {
	store := func(bucket string) druid.StoreSpec {
		return druid.StoreSpec{
			Provider: new(druid.StorageProvider(s.cloud.name)), Container: &bucket, Prefix: s.entry + "/etcd-main",
			SecretRef: &corev1.SecretReference{Name: "etcd-backup"},
		}
	}
	s.bucket = secondBucket
	task := copybackupstask.New(logr.Discard(), s.client, &copybackupstask.Values{
		Name: "copy", Namespace: s.namespace, SourceStore: store(firstBucket), TargetStore: store(secondBucket),
		WaitForFinalSnapshot: &druid.WaitForFinalSnapshotSpec{Enabled: true, Timeout: &metav1.Duration{Duration: wait}},
	}, 250*time.Millisecond, deadline, 4*deadline)
	return steps(ctx, task.Deploy, task.Wait, task.Destroy, task.WaitCleanup)
}

// migrate moves the shoot to another namespace and bucket, as to another seed. The old namespace is gone by then.
func (s *shoot) migrate(ctx context.Context) error {
	entry, cluster := s.entry, s.keys.cluster
	if err := errors.Join(s.underLoad(ctx), shared.SnapshotEtcd(ctx, s.secrets, s.main), s.destroy(ctx), s.begin(ctx, !s.druid)); err != nil {
		return err
	}
	s.entry, s.keys.cluster = entry, 0
	if err := s.copyBackups(ctx, copybackupstask.DefaultTimeout); err != nil {
		return err
	}
	if err := steps(ctx, s.deployBoth, s.kept); err != nil {
		return err
	}
	return errors.Join(expect(s.druid || s.keys.cluster != cluster, "the cluster id is the old one"), s.underLoad(ctx, s.deployMain(3)))
}

// restoreAsDruid restores the shoot's bucket with the sidecar of etcd-druid.
func (s *shoot) restoreAsDruid(ctx context.Context) (err error) {
	folder, err := os.MkdirTemp("", "druid")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(folder)) }()
	credentials := fmt.Appendf(nil,
		`{"accessKeyID": "test", "secretAccessKey": "test", "region": "us-east-1", "s3ForcePathStyle": true, "endpoint": %q}`,
		os.Getenv("BUCKET"))
	if err := os.WriteFile(folder+"/s3.json", credentials, 0o600); err != nil {
		return err
	}
	command := exec.CommandContext(ctx, os.Getenv("ETCDBRCTL"), "restore", "--storage-provider=S3", "--store-container="+s.bucket,
		"--store-prefix="+s.entry+"/etcd-main", "--store-endpoint-override="+os.Getenv("BUCKET"), "--snapstore-temp-directory="+folder)
	command.Dir, command.Env = folder, []string{"HOME=" + folder, "AWS_APPLICATION_CREDENTIALS_JSON=" + folder + "/s3.json"}
	output, err := command.CombinedOutput()
	return expect(err == nil, "%w: %s", err, output)
}

// closedToDruid: once quorate runs an etcd, a seed with etcd-druid must start it neither empty nor from earlier backups.
func (s *shoot) closedToDruid(ctx context.Context) error {
	err := s.restoreAsDruid(ctx)
	return expect(err != nil && strings.Contains(err.Error(), "unsupported Compression Policy"), "etcd-backup-restore ends with: %v", err)
}

// fromDruid: the former seed had etcd-druid, and was lost before a final snapshot.
func (s *shoot) fromDruid(ctx context.Context) error {
	moved := s.sibling()
	files, err := filepath.Glob(ofDruid)
	if err := errors.Join(err, expect(len(files) > 0, "no %s", ofDruid), moved.begin(ctx, true)); err != nil {
		return err
	}
	for _, file := range files {
		content, unread := os.ReadFile(file)
		url := fmt.Sprintf("%s/%s/%s/etcd-main/v2/%s", os.Getenv("BUCKET"), firstBucket, moved.entry, filepath.Base(file))
		if _, err := request(ctx, http.MethodPut, url, string(content), nil); err != nil || unread != nil {
			return errors.Join(err, unread)
		}
	}
	begun := time.Now()
	if err := moved.copyBackups(ctx, deadline); err != nil || time.Since(begun) < deadline/2 {
		return errors.Join(err, errors.New("the copy did not wait for a final snapshot and then succeed"))
	}
	main := moved.etcd(constants.ETCDRoleMain, 1)
	refused := func(ctx context.Context) error {
		return until(ctx, "the refusal", func() error {
			object, first := main.Get(ctx)
			pods, second := moved.pods(ctx, "main")
			if err := errors.Join(first, second); err != nil {
				return err
			}
			said := fmt.Sprint(etcd.CheckEtcdObject(object))
			named := strings.Contains(said, "ERR_DATA_EXIST") && strings.Contains(said, "quorate.dev/restore-revision=411")
			return expect(named && len(pods) == 0, "%s", said)
		})
	}
	confirm := func(ctx context.Context) error {
		patch := []byte(`{"metadata": {"annotations": {"quorate.dev/restore-revision": "411"}}}`)
		namespace := &corev1.Namespace{Name: moved.namespace}
		return s.client.Patch(ctx, namespace, client.RawPatch(types.MergePatchType, patch))
	}
	restored := func(ctx context.Context) error {
		c, err := moved.connect(ctx, "etcd-main")
		if err != nil {
			return err
		}
		defer c.Close()
		last, err := c.Get(ctx, "", clientv3.WithLastRev()...)
		if err != nil {
			return err
		}
		return expect(len(last.Kvs) == 1 && last.Kvs[0].ModRevision == 411, "the last change is %v", last.Kvs)
	}
	return steps(ctx, main.Deploy, refused, moved.restoreAsDruid, confirm, main.Wait, restored, moved.closedToDruid, main.Destroy, moved.end)
}
