package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A change of a key.
type event struct {
	key, value string
	deleted    bool
	revision   int64
	at         int64 // when it was received
}

func (e event) same(other event) bool {
	return e.key == other.key && e.value == other.value && e.deleted == other.deleted && e.revision == other.revision
}

// Receives all events, and resumes at the same revision when a watch ends.
type watcher struct {
	user    *clientv3.Client
	next    int64
	since   func() int64
	stay    time.Duration // it ends each watch after this; never if it is zero
	events  []event
	resumed int
	seen    atomic.Int64
}

func (w *watcher) reached() int64 { return w.seen.Load() }

func (w *watcher) run(ctx context.Context) {
	for ; ctx.Err() == nil; w.resumed++ {
		w.once(ctx)
	}
}

func (w *watcher) once(ctx context.Context) {
	now, leave := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer leave()
	if w.stay > 0 {
		defer time.AfterFunc(w.stay, leave).Stop()
	}
	for answer := range w.user.Watch(now, prefix, clientv3.WithPrefix(), clientv3.WithRev(w.next)) {
		if answer.CompactRevision > 0 {
			fmt.Fprintln(os.Stderr, "linear: what a watch wanted next was compacted:", w.next, answer.CompactRevision)
			w.events = append(w.events, event{revision: -1})
			w.next = answer.CompactRevision
		}
		for _, e := range answer.Events {
			w.events = append(w.events, event{
				key: string(e.Kv.Key), value: string(e.Kv.Value), deleted: e.Type == clientv3.EventTypeDelete,
				revision: e.Kv.ModRevision, at: w.since(),
			})
			w.next = e.Kv.ModRevision + 1
			w.seen.Store(e.Kv.ModRevision)
		}
		if answer.Err() != nil {
			return
		}
	}
	// Does not reconnect at once.
	select {
	case <-ctx.Done():
	case <-time.After(50 * time.Millisecond):
	}
}

// Removes later events: leases still expire before the watches end.
func (w *watcher) forget(after int64) {
	for len(w.events) > 0 && w.events[len(w.events)-1].revision > after {
		w.events = w.events[:len(w.events)-1]
	}
}

// Counts events that differ from those of another watcher, or are out of order.
func (w *watcher) faults(other []event) int {
	faults := 0
	for i, e := range w.events {
		if i > 0 && e.revision < w.events[i-1].revision || i >= len(other) || !e.same(other[i]) {
			faults++
		}
	}
	return faults + max(0, len(other)-len(w.events))
}

// Counts differences between the result of all events and the final data.
func missing(events []event, last *clientv3.GetResponse) int {
	there := map[string]string{}
	for _, e := range events {
		if e.deleted {
			delete(there, e.key)
		} else {
			there[e.key] = e.value
		}
	}
	faults := 0
	for _, kv := range last.Kvs {
		if value, ok := there[string(kv.Key)]; !ok || value != string(kv.Value) {
			faults++
		}
		delete(there, string(kv.Key))
	}
	return faults + len(there)
}
