// gardener SUITE: drives gardenlet's own component packages, unchanged, against the context "seed" of KUBECONFIG. It has
// to run where the names of Services resolve. BUCKET is the URL of an S3 server with the buckets "backups" and "second";
// QUORATE and ETCDBRCTL are the paths of those programs; the working directory is the root of the project. The last line
// is JSON. CLOUDS is a folder with a certificate for the hosts of the clouds.
//
// gardener render FILE SEED: prints the objects of the extension in FILE.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/gardener/gardener/pkg/component/etcd/etcd"
)

// How long a case, and a condition within it, may take.
const (
	patience = 20 * time.Minute
	soon     = 7 * time.Minute
)

type report struct {
	Tests        int    `json:"tests"`
	Passed       int    `json:"passed"`
	Failed       int    `json:"failed"`
	Acknowledged int    `json:"acknowledged"`
	Lost         int    `json:"lost"`
	FailedWrites int    `json:"failed_writes"`
	Gardener     string `json:"gardener"`
	suite        string
}

type test struct {
	name string
	run  func(*shoot, context.Context) error
}

// The life of one shoot, in this order. A case that fails leaves a state on which the next one may fail too.
var life = []test{
	{"deploy", (*shoot).deployBoth},
	{"write", (*shoot).writeBoth},
	{"monitoring", (*shoot).monitoring},
	{"settings", (*shoot).settings},
	{"snapshot", (*shoot).snapshot},
	{"hibernate", (*shoot).hibernate},
	{"one_to_three", (*shoot).oneToThree},
	{"rotate_authorities", (*shoot).rotate},
	{"memory", (*shoot).memory},
}

var end = []test{{"migrate", (*shoot).migrate}, {"destroy", (*shoot).destroy}}

type suite struct {
	cases []test
	// Whether etcd-druid runs the etcds at first.
	druid bool
	run   func(*shoot, []test, *report) error
}

var suites = map[string]suite{
	// Installs only the CRDs, without which etcd-druid does not start.
	"definitions": {run: (*shoot).inTurn},
	"quorate": {run: (*shoot).inTurn, cases: slices.Concat(life, []test{
		{"policies", (*shoot).policies},
		{"defaults", (*shoot).defaults},
		{"in_place", (*shoot).growInPlace},
		{"refusals", (*shoot).refusals},
		{"extension", (*shoot).extension},
		{"forced_deletion", (*shoot).forcedDeletion},
		{"no_empty_etcd_for_druid", (*shoot).closedToDruid},
		{"provided_certificates", (*shoot).provided},
		{"backups_of_druid", (*shoot).fromDruid},
	}, end)},
	"clouds": {run: (*shoot).inEachCloud, cases: []test{
		{"deploy", (*shoot).deployBoth},
		{"write", (*shoot).writeBoth},
		{"hibernate", (*shoot).hibernate},
		{"high_availability", (*shoot).highAvailability},
		{"migrate", (*shoot).migrate},
		{"defaults", (*shoot).defaults},
		{"force_delete", (*shoot).forceDelete},
		{"namesake", (*shoot).namesake},
	}},
	"autoscaling": {run: (*shoot).chained, cases: []test{
		{"deploy", (*shoot).deployLimited},
		{"in_place", (*shoot).growInPlace},
		{"restart_agents", (*shoot).restartAgents},
		{"with_restarts", (*shoot).shrinkWithRestarts},
		{"destroy", func(s *shoot, ctx context.Context) error { return steps(ctx, s.main.Destroy, s.end) }},
		{"limit_range", (*shoot).limitRange},
	}},
	"druid": {run: (*shoot).inTurn, druid: true, cases: slices.Concat(life, []test{{"policies", (*shoot).policies}}, end)},
	// What the rows are tried with.
	"contract": {run: (*shoot).contract, cases: slices.Concat(life, []test{
		{"policies", (*shoot).policies},
		{"backups_of_druid", (*shoot).fromDruid},
		{"destroy", (*shoot).destroy},
	})},
	"adoption": {run: (*shoot).chained, druid: true, cases: []test{
		{"deploy_with_druid", (*shoot).deployThree},
		{"join", (*shoot).join},
		{"fence", (*shoot).fence},
		{"abort", (*shoot).abort},
		{"complete", (*shoot).complete},
		{"move_and_abort", (*shoot).moveAndAbort},
		{"move", (*shoot).move},
	}},
	"way-back": {run: (*shoot).chained, druid: true, cases: []test{
		{"deploy_with_druid", (*shoot).deployThree},
		{"complete_at_once", (*shoot).completeAtOnce},
		{"way_back", (*shoot).wayBack},
	}},
}

func version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "github.com/gardener/gardener" {
				return module.Version
			}
		}
	}
	return "unknown"
}

// until repeats a check until it has no error.
func until(ctx context.Context, what string, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, soon)
	defer cancel()
	var last error
	for {
		err := check()
		if err == nil {
			return nil
		}
		// A check that was interrupted says nothing.
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waited for %s: %w", what, last)
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// expect is an error unless good.
func expect(good bool, format string, values ...any) error {
	if good {
		return nil
	}
	return fmt.Errorf(format, values...)
}

// steps runs them up to the first error.
func steps(ctx context.Context, all ...func(context.Context) error) error {
	for number, step := range all {
		if err := step(ctx); err != nil {
			return fmt.Errorf("step %d: %w", number+1, err)
		}
	}
	return nil
}

// try runs a case, and reports how it went.
func (s *shoot) try(c test, result *report) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	begun, before := time.Now(), *s.keys
	if err := c.run(s, ctx); err != nil {
		fmt.Fprintf(os.Stderr, "FAIL  %s %s %s: %v\n", result.Gardener, result.suite, c.name, err)
		return err
	}
	result.Passed++
	fmt.Fprintf(os.Stderr, "ok    %s %s %s, %.0f s, %d failed attempts, %d failed writes\n", result.Gardener, result.suite, c.name,
		time.Since(begun).Seconds(), s.keys.retried-before.retried, s.keys.failed-before.failed)
	return nil
}

// inTurn runs every case, as long as there is an etcd.
func (s *shoot) inTurn(cases []test, result *report) error {
	for _, c := range cases {
		if errors.Is(s.try(c, result), errNoEtcd) {
			break
		}
	}
	return nil
}

// chained runs cases of which each needs the one before it.
func (s *shoot) chained(cases []test, result *report) error {
	for _, c := range cases {
		if s.try(c, result) != nil {
			break
		}
	}
	return nil
}

func main() {
	if len(os.Args) == 4 && os.Args[1] == "render" {
		if err := render(os.Args[2], os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, "cannot install the extension:", err)
			os.Exit(1)
		}
		return
	}
	// More often than gardenlet, so that a status that is good for a moment only would end a wait too early.
	etcd.DefaultInterval = 250 * time.Millisecond
	etcd.DefaultSevereThreshold = 30 * time.Second
	name := os.Args[len(os.Args)-1]
	suite, known := suites[name]
	if !known {
		fmt.Fprintln(os.Stderr, "usage: gardener", strings.Join(slices.Sorted(maps.Keys(suites)), "|"))
		os.Exit(2)
	}
	if suite.druid {
		// On this test bed it can take longer than gardenlet waits. In a seed, the next reconcile would wait again.
		etcd.DefaultTimeout *= 2
	}
	result := report{Tests: len(suite.cases), Gardener: version(), suite: name}
	s, err := newShoot(context.Background(), "seed")
	if err == nil && len(suite.cases) > 0 {
		s.druid = suite.druid
		err = s.begin(context.Background(), !s.druid)
	}
	if err == nil {
		err = s.withWebhooks(context.Background(), func(context.Context) error { return suite.run(s, suite.cases, &result) })
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot prepare the seed, or clean it up:", err)
		os.Exit(1)
	}
	result.Failed = result.Tests - result.Passed
	result.Acknowledged, result.Lost, result.FailedWrites = s.keys.acknowledged, s.keys.lost, s.keys.failed
	if json.NewEncoder(os.Stdout).Encode(result) != nil || result.Failed > 0 {
		os.Exit(1)
	}
}
