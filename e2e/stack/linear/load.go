package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// The size of each value of the initial data.
	size = 10 << 10
	// Parallel requests while these data are written.
	atOnce = 64
	// How often each of these requests is tried.
	attempts = 10
	// The time to live of leases, s: longer than any test.
	ttl = 24 * 3600
	// Clients that write, and how often each does.
	writers  = 4
	loadPace = 20 * time.Millisecond
	// Leases that are renewed.
	held = 16
	// The deadline of a request: longer than an etcd may stall, which is what is measured.
	patience = time.Minute
	// Slower requests are logged.
	slow = 500 * time.Millisecond
)

// How long requests took.
type times struct {
	// What the log calls these requests.
	name   string
	start  time.Time
	lock   sync.Mutex
	all    []time.Duration
	failed int
}

func (t *times) note(began time.Time, err error) {
	took := time.Since(began)
	t.lock.Lock()
	defer t.lock.Unlock()
	if err == nil {
		t.all = append(t.all, took)
	}
	if err != nil || took > slow {
		fmt.Fprintf(os.Stderr, "%s, %s after the start: %s, %v\n", t.name, began.Sub(t.start).Round(time.Millisecond), took.Round(time.Millisecond), err)
	}
	if err != nil {
		t.failed++
	}
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func (t *times) part(of float64) float64 {
	if len(t.all) == 0 {
		return 0
	}
	return ms(t.all[int(of*float64(len(t.all)-1))])
}

// load NAME MIB LEASES SITE...: fills an etcd with data and leases and prints "ready". From the first byte on stdin
// until stdin closes it writes, and renews leases every second. Slow and failed requests are logged with NAME. The last
// line is JSON: latencies and failed requests.
func load(args []string) error {
	if len(args) < 4 {
		return fmt.Errorf("usage: linear load NAME MIB LEASES URL,CA,CERTIFICATE,KEY...")
	}
	mib, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	leases, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	users, err := connect(args[3:])
	if err != nil {
		return err
	}
	if err := many(mib<<20/size, func(number int) error { return put(users, number) }); err != nil {
		return fmt.Errorf("filling it: %w", err)
	}
	if err := many(leases, func(number int) error { return grant(users, number) }); err != nil {
		return fmt.Errorf("granting leases: %w", err)
	}
	fmt.Println("ready")
	if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
		return err
	}

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	puts := times{name: args[0] + ": put", start: time.Now()}
	renewals := times{name: args[0] + ": renewal", start: time.Now()}
	var doing sync.WaitGroup
	for i := range writers {
		doing.Go(func() {
			// Staggered: a change of leader drops requests in flight.
			time.Sleep(time.Duration(i) * loadPace / writers)
			fill(ctx, users[i%len(users)], i, &puts)
		})
	}
	for i := range held {
		doing.Go(func() { renew(ctx, users[i%len(users)], &renewals) })
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	stop()
	doing.Wait()
	slices.Sort(puts.all)
	slices.Sort(renewals.all)
	line, err := json.Marshal(map[string]any{
		"puts": len(puts.all), "failed": puts.failed + renewals.failed,
		"put_p50_ms": puts.part(0.5), "put_p999_ms": puts.part(0.999), "put_max_ms": puts.part(1),
		"keepalive_max_ms": renewals.part(1),
	})
	fmt.Println(string(line))
	return err
}

// Calls a function with each number below count, several in parallel; returns the first error that persists. The
// initial data are written as fast as the disk allows, so etcd may time a request out.
func many(count int, do func(int) error) error {
	var doing sync.WaitGroup
	errs := make(chan error, atOnce)
	for first := range atOnce {
		doing.Go(func() {
			for number := first; number < count; number += atOnce {
				err := do(number)
				for attempt := 1; err != nil && attempt < attempts; attempt++ {
					time.Sleep(time.Second)
					err = do(number)
				}
				if err != nil {
					errs <- err
					return
				}
			}
		})
	}
	doing.Wait()
	close(errs)
	return <-errs
}

func call() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), patience)
}

func put(users []*clientv3.Client, number int) error {
	value := make([]byte, size)
	_, _ = rand.Read(value)
	now, cancel := call()
	defer cancel()
	_, err := users[number%len(users)].Put(now, fmt.Sprintf("load/fill/%09d", number), string(value))
	return err
}

func grant(users []*clientv3.Client, number int) error {
	now, cancel := call()
	defer cancel()
	_, err := users[number%len(users)].Grant(now, ttl)
	return err
}

func fill(ctx context.Context, user *clientv3.Client, writer int, times *times) {
	tick := time.NewTicker(loadPace)
	defer tick.Stop()
	value := string(make([]byte, 1<<10))
	for number := 0; ctx.Err() == nil; number++ {
		now, cancel := call()
		began := time.Now()
		_, err := user.Put(now, fmt.Sprintf("load/write/%d/%d", writer, number%1000), value)
		cancel()
		times.note(began, err)
		<-tick.C
	}
}

func renew(ctx context.Context, user *clientv3.Client, times *times) {
	now, cancel := call()
	lease, err := user.Grant(now, 60)
	cancel()
	if err != nil {
		times.note(time.Now(), err)
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		now, cancel := call()
		began := time.Now()
		_, err := user.KeepAliveOnce(now, lease.ID)
		cancel()
		times.note(began, err)
		<-tick.C
	}
}
