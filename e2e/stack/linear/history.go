package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	read   = "get"
	write  = "put"
	swap   = "swap"
	remove = "delete"
)

// Keys at a time, how long each is used, and the pause between operations: short histories are checked quickly.
const (
	keys   = 4
	change = 20 * time.Second
	pace   = 60 * time.Millisecond
)

// One operation of a client. Values are never written twice, so that an event identifies its operation.
type operation struct {
	kind, key string
	id        string // of a write
	expected  string // of a swap
	found     string // by a get, or by a swap that failed, or before a deletion
	swapped   bool
	known     bool // whether there was an answer
	call, end int64
}

// All operations of one client.
type history struct {
	client     int
	user       *clientv3.Client
	since      func() int64
	operations []operation
}

func (h *history) run(ctx context.Context) {
	last := map[string]string{}
	for number := 0; ctx.Err() == nil; number++ {
		generation := h.since() / int64(change)
		key := fmt.Sprintf("%skey/%d/%d", prefix, generation, rand.IntN(keys))
		o := operation{key: key, id: fmt.Sprintf("%d-%d", h.client, number), expected: last[key], call: h.since()}
		switch dice := rand.IntN(20); {
		case dice < 7:
			o.kind = read
		case dice < 12:
			o.kind = write
		case dice < 18:
			o.kind = swap
		default:
			o.kind = remove
		}
		err := h.do(&o)
		o.end, o.known = h.since(), err == nil
		if o.known {
			last[key] = o.after()
		}
		if o.known || o.kind != read {
			h.operations = append(h.operations, o)
		}
		time.Sleep(pace)
	}
}

// The value of the key afterwards.
func (o *operation) after() string {
	switch {
	case o.kind == write || o.swapped:
		return o.id
	case o.kind == remove:
		return ""
	default:
		return o.found
	}
}

// The mark that a deletion leaves, since a deletion itself carries no value.
func mark(id string) string { return prefix + "deleted/" + id }

func (h *history) do(o *operation) error {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	transaction := h.user.Txn(ctx)
	switch o.kind {
	case read:
		answer, err := h.user.Get(ctx, o.key)
		if err == nil && len(answer.Kvs) > 0 {
			o.found = string(answer.Kvs[0].Value)
		}
		return err
	case write:
		_, err := h.user.Put(ctx, o.key, o.id)
		return err
	case swap:
		condition := clientv3.Compare(clientv3.Value(o.key), "=", o.expected)
		if o.expected == "" {
			condition = clientv3.Compare(clientv3.CreateRevision(o.key), "=", 0)
		}
		transaction = transaction.If(condition).Then(clientv3.OpPut(o.key, o.id)).Else(clientv3.OpGet(o.key))
	case remove:
		transaction = transaction.Then(clientv3.OpDelete(o.key, clientv3.WithPrevKV()), clientv3.OpPut(mark(o.id), ""))
	}
	answer, err := transaction.Commit()
	if err != nil {
		return err
	}
	o.swapped = o.kind == swap && answer.Succeeded
	first := answer.Responses[0]
	if found := first.GetResponseRange(); found != nil && len(found.Kvs) > 0 {
		o.found = string(found.Kvs[0].Value)
	}
	if deleted := first.GetResponseDeleteRange(); deleted != nil && len(deleted.PrevKvs) > 0 {
		o.found = string(deleted.PrevKvs[0].Value)
	}
	return nil
}
