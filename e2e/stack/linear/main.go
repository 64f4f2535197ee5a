// linear FOLDER SITE...: several clients of one etcd record all operations and events, until stdin closes. Then it
// checks that histories are linearizable, that watches are complete and in order, and that leases do not end early.
// SITE is URL,CA,CERTIFICATE,KEY. The last line is JSON; histories that are wrong stay in FOLDER, each with a page.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

// Clients that read and write the same keys.
const clients = 4

// How long an answer, and the events of the last writes, may take.
const calm = time.Minute

type report struct {
	Operations      int `json:"operations"`
	Unknown         int `json:"unknown"`
	Histories       int `json:"histories"`
	Nonlinearizable int `json:"nonlinearizable"`
	Events          int `json:"events"`
	Resumed         int `json:"resumed"`
	WatchFaults     int `json:"watch_faults"`
	Leases          int `json:"leases"`
	LeaseFaults     int `json:"lease_faults"`
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "load" {
		if err := load(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, "linear load:", err)
			os.Exit(1)
		}
		return
	}
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: linear FOLDER URL,CA,CERTIFICATE,KEY...")
		os.Exit(2)
	}
	report, err := run(os.Args[1], os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "linear:", err)
		os.Exit(1)
	}
	line, _ := json.Marshal(report)
	fmt.Println(string(line))
}

func run(folder string, sites []string) (*report, error) {
	users, err := connect(sites)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	since := func() int64 { return int64(time.Since(began)) }

	watching, unwatch := context.WithCancel(context.Background())
	defer unwatch()
	first, err := revision(watching, users[0])
	if err != nil {
		return nil, err
	}
	// One that is never disturbed, one at another site, and one that reconnects all the time.
	watchers := []*watcher{
		{user: users[0], next: first + 1, since: since},
		{user: users[len(users)-1], next: first + 1, since: since},
		{user: users[len(users)/2], next: first + 1, since: since, stay: 7 * time.Second},
	}
	var seeing sync.WaitGroup
	for _, w := range watchers {
		seeing.Go(func() { w.run(watching) })
	}

	working, stop := context.WithCancel(context.Background())
	var doing sync.WaitGroup
	histories := make([]history, clients)
	for i := range histories {
		histories[i] = history{client: i, user: users[i%len(users)], since: since}
		doing.Go(func() { histories[i].run(working) })
	}
	holder := &holder{user: users[len(users)-1], since: since}
	doing.Go(func() { holder.run(working) })

	_, _ = io.Copy(io.Discard, os.Stdin)
	stop()
	doing.Wait()
	last, end, err := settle(watching, users, watchers)
	unwatch()
	seeing.Wait()
	if err != nil {
		return nil, err
	}

	report := &report{Leases: len(holder.leases)}
	for _, w := range watchers {
		w.forget(end)
	}
	seen := watchers[0].events
	report.Events = len(seen)
	for _, w := range watchers {
		report.Resumed += w.resumed
		report.WatchFaults += w.faults(seen)
	}
	report.WatchFaults += missing(seen, last)
	report.LeaseFaults = holder.faults(seen)
	return report, judge(folder, histories, seen, report)
}
