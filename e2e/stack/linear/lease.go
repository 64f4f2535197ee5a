package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A key that exists as long as its lease.
type lease struct {
	key     string
	ttl     time.Duration
	renewed int64 // when the last renewal that was answered was sent
	revoked bool
}

// Holds one lease after the other, each for a while.
type holder struct {
	user   *clientv3.Client
	since  func() int64
	leases []lease
}

func (h *holder) run(ctx context.Context) {
	for number := 0; ctx.Err() == nil; number++ {
		if !h.hold(ctx, fmt.Sprintf("%slease/%d", prefix, number)) {
			time.Sleep(200 * time.Millisecond)
		}
	}
}

func (h *holder) hold(ctx context.Context, key string) bool {
	call := func() (context.Context, context.CancelFunc) {
		return context.WithTimeout(context.Background(), deadline)
	}
	held := lease{key: key, renewed: h.since()}
	now, cancel := call()
	grant, err := h.user.Grant(now, 4+rand.Int64N(5))
	cancel()
	if err != nil {
		return false
	}
	held.ttl = time.Duration(grant.TTL) * time.Second
	now, cancel = call()
	_, err = h.user.Put(now, key, "", clientv3.WithLease(grant.ID))
	cancel()
	if err != nil {
		return false
	}
	for until := time.Now().Add(time.Duration(rand.Int64N(20)) * time.Second); time.Now().Before(until) && ctx.Err() == nil; {
		sent := h.since()
		now, cancel = call()
		answer, err := h.user.KeepAliveOnce(now, grant.ID)
		cancel()
		if err == nil && answer.TTL > 0 {
			held.renewed = sent
		}
		time.Sleep(time.Second)
	}
	if rand.IntN(2) == 0 {
		// Whether it succeeds or not: the key may be gone from here on.
		held.revoked = true
		now, cancel = call()
		_, _ = h.user.Revoke(now, grant.ID)
		cancel()
	}
	h.leases = append(h.leases, held)
	return true
}

// Counts keys that were deleted before their lease could expire.
func (h *holder) faults(events []event) int {
	gone := map[string]int64{}
	for _, e := range events {
		if e.deleted {
			gone[e.key] = e.at
		}
	}
	faults := 0
	for _, held := range h.leases {
		at, ended := gone[held.key]
		if ended && !held.revoked && at < held.renewed+int64(held.ttl) {
			fmt.Fprintf(os.Stderr, "linear: %s went %v early\n", held.key, time.Duration(held.renewed+int64(held.ttl)-at))
			faults++
		}
	}
	return faults
}
