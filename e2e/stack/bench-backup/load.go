package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
)

// Each value is about as large as a small object of Kubernetes.
const valueSize = 1_900

// The thousand keys whose difference is read.
const prefix = "/registry/pods/0001"

// Incremental backups are split at this size before compression, as etcd-backup-restore does.
const deltaSize = 100 << 20

// event is how etcd-backup-restore writes a change.
type event struct {
	EtcdEvent *mvccpb.Event `json:"etcdEvent"`
	Time      time.Time     `json:"time"`
}

// living is the etcd that both sides back up.
type living struct {
	etcd     *embed.Etcd
	endpoint string
	hash     uint32
	// The revision in the middle of the changes.
	middle int64
}

func (l living) close() { l.etcd.Close() }

func parse(text string) []url.URL {
	one, err := url.Parse(text)
	check(err, "parse")
	return []url.URL{*one}
}

// value is an object as Kubernetes keeps it: the same words in each, with names, ids, times and hashes of its own. All
// of them together compress to a third.
func value(random *rand.Rand) string {
	text := func(length int, letters string) string {
		out := make([]byte, length)
		for at := range out {
			out[at] = letters[random.IntN(len(letters))]
		}
		return string(out)
	}
	hex := func(length int) string { return text(length, "0123456789abcdef") }
	uid := func() string { return hex(8) + "-" + hex(4) + "-4" + hex(3) + "-9" + hex(3) + "-" + hex(12) }
	at := func() string {
		return fmt.Sprintf("2026-11-%02dT%02d:%02d:%02dZ", 1+random.IntN(30), random.IntN(24), random.IntN(60), random.IntN(60))
	}
	name, node := "web-"+hex(10), fmt.Sprintf("node-%03d", random.IntN(500))
	return `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"` + name + "-" + hex(5) + `","namespace":"team-` + hex(2) +
		`","uid":"` + uid() + `","creationTimestamp":"` + at() + `","labels":{"app.kubernetes.io/name":"web","pod-template-hash":"` +
		name[4:] + `"},"annotations":{"checksum/config":"` + hex(64) + `","checksum/secret":"` + hex(64) +
		`"},"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"` + name + `","uid":"` + uid() +
		`","controller":true,"blockOwnerDeletion":true}]},"spec":{"containers":[{"name":"web","image":"registry.example/web@sha256:` +
		hex(64) + `","ports":[{"name":"http","containerPort":8080,"protocol":"TCP"}],"env":[{"name":"TOKEN","value":"` +
		text(440, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/") +
		`"}],"resources":{"requests":{"cpu":"100m","memory":"128Mi"}},"imagePullPolicy":"IfNotPresent"}],"restartPolicy":"Always",` +
		`"serviceAccountName":"web","nodeName":"` + node + `","tolerations":[{"key":"node.kubernetes.io/not-ready","operator":"Exists",` +
		`"effect":"NoExecute","tolerationSeconds":300}]},"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True",` +
		`"lastTransitionTime":"` + at() + `"}],"podIP":"` + fmt.Sprintf("10.%d.%d.%d", random.IntN(256), random.IntN(256), random.IntN(256)) +
		`","startTime":"` + at() + `","containerStatuses":[{"name":"web","ready":true,"restartCount":0,"containerID":"containerd://` +
		hex(64) + `"}]}}`
}

// load fills an etcd while both sides follow it.
func load(folder, ours, theirs, recipient string) living {
	etcd, client := start(folder, "24810")
	ctx, endpoint := context.Background(), client.Endpoints()[0]
	keys, random := *base<<20/(valueSize+150), rand.New(rand.NewPCG(1, 2))
	tell("writing a base of %d keys", keys)
	for first := 0; first < keys; first += 100 {
		ops := []clientv3.Op{}
		for key := first; key < min(first+100, keys); key++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/registry/pods/%07d", key), value(random)))
		}
		_, err := client.Txn(ctx).Then(ops...).Commit()
		check(err, "write the base")
	}

	for _, path := range []string{ours, theirs, filepath.Join(*root, "saved"), filepath.Join(*root, "encrypted")} {
		check(os.MkdirAll(path, 0o700), "make a folder")
	}
	plain, encrypted := follow(ours, endpoint), follow(filepath.Join(*root, "encrypted"), endpoint, "--recipient", recipient)
	status, err := client.Status(ctx, endpoint)
	check(err, "ask the etcd")
	stream, err := client.Snapshot(ctx)
	check(err, "ask for a snapshot")
	keep(theirs, "Full", 0, status.Header.Revision, stream)
	last := status.Header.Revision + int64(*revisions)
	written := make(chan struct{})
	go func() {
		write(client, theirs, status.Header.Revision+1, last)
		close(written)
	}()

	tell("writing %d revisions", *revisions)
	var writers sync.WaitGroup
	for writer := range 8 {
		writers.Go(func() {
			random := rand.New(rand.NewPCG(3, uint64(writer)))
			for range *revisions / 8 {
				key := fmt.Sprintf("/registry/pods/%07d", random.IntN(min(100_000, keys)))
				_, err := client.Put(ctx, key, value(random))
				check(err, "write")
			}
		})
	}
	writers.Wait()
	<-written
	plain(last)
	encrypted(last)
	hash, err := client.HashKV(ctx, endpoint, 0)
	check(err, "ask for the hash")
	return living{etcd, endpoint, hash.Hash, last - int64(*revisions)/2}
}

// follow returns when the full snapshot is made. Its result waits for a revision, and ends the backup.
func follow(folder, endpoint string, flags ...string) func(last int64) {
	follow := exec.Command(*quorate, append([]string{"snapshot", "follow", folder, "--endpoint", endpoint, "--every", "10", "--hash-each", "1"}, flags...)...)
	follow.Stderr = os.Stderr
	said, err := follow.StdoutPipe()
	check(err, "follow")
	check(follow.Start(), "follow")
	lines := bufio.NewScanner(said)
	lines.Buffer(nil, 1<<20)
	lines.Scan()
	return func(last int64) {
		for lines.Scan() {
			var entry struct {
				Segment struct {
					LastRev string `json:"last_rev"`
				}
			}
			check(json.Unmarshal(lines.Bytes(), &entry), "what follow said")
			if entry.Segment.LastRev == fmt.Sprint(last) {
				break
			}
		}
		check(follow.Process.Signal(syscall.SIGINT), "end follow")
		go func() {
			for lines.Scan() {
			}
		}()
		check(follow.Wait(), "follow")
	}
}

// changed starts an etcd on restored data, and counts the keys of the prefix that differ from those at a revision.
func changed(folder string, revision int64) (count int) {
	etcd, client := start(folder, "24820")
	defer etcd.Close()
	defer client.Close()
	then, err := client.Get(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithRev(revision))
	check(err, "read the earlier keys")
	now, err := client.Get(context.Background(), prefix, clientv3.WithPrefix())
	check(err, "read the keys")
	for at, key := range now.Kvs {
		if !bytes.Equal(key.Value, then.Kvs[at].Value) {
			count++
		}
	}
	return count
}

// write stores the changes from one revision to another as etcd-backup-restore does.
func write(client *clientv3.Client, theirs string, from, to int64) {
	watch := client.Watch(context.Background(), "", clientv3.WithPrefix(), clientv3.WithRev(from))
	events, size := []event{}, 0
	flush := func(last int64) {
		content, err := json.Marshal(events)
		check(err, "write changes")
		seal := sha256.Sum256(content)
		keep(theirs, "Incr", from, last, bytes.NewReader(append(content, seal[:]...)))
		events, size, from = events[:0], 0, last+1
	}
	for answer := range watch {
		check(answer.Err(), "watch")
		for _, one := range answer.Events {
			events, size = append(events, event{(*mvccpb.Event)(one), time.Now()}), size+4*valueSize/3
			if one.Kv.ModRevision == to {
				flush(to)
				return
			}
		}
		if size > deltaSize {
			flush(answer.Events[len(answer.Events)-1].Kv.ModRevision)
		}
	}
}

// keep writes a file of a backup as etcd-backup-restore does.
func keep(folder, kind string, first, last int64, content io.Reader) {
	name := fmt.Sprintf("%s-%08d-%08d-%d.gz", kind, first, last, time.Now().Unix())
	file, err := os.Create(filepath.Join(folder, name))
	check(err, "write %s", name)
	packed := gzip.NewWriter(file)
	_, err = io.Copy(packed, content)
	check(err, "write %s", name)
	check(packed.Close(), "write %s", name)
	check(file.Close(), "write %s", name)
}

// start runs an etcd in this process.
func start(folder, port string) (*embed.Etcd, *clientv3.Client) {
	config := embed.NewConfig()
	config.Dir, config.Name, config.LogLevel = folder, "default", "fatal"
	config.UnsafeNoFsync, config.QuotaBackendBytes = true, 8<<30
	url := parse("http://127.0.0.1:" + port)
	config.ListenClientUrls, config.AdvertiseClientUrls = url, url
	peers := parse("http://127.0.0.1:" + port[:len(port)-1] + "9")
	config.ListenPeerUrls, config.AdvertisePeerUrls = peers, peers
	config.InitialCluster = "default=" + peers[0].String()
	etcd, err := embed.StartEtcd(config)
	check(err, "start an etcd")
	<-etcd.Server.ReadyNotify()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{url[0].String()}, Logger: zap.NewNop()})
	check(err, "connect to the etcd")
	return etcd, client
}

func tell(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
