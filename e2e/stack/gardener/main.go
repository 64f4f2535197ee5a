// gardener SUITE: drives gardenlet's own component packages, unchanged, against the context "seed" of KUBECONFIG. It has
// to run where the names of Services resolve. BUCKET is the URL of an S3 server with the buckets "backups" and "second";
// the working directory is the root of the project. The last line is JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/gardener/gardener/pkg/component/etcd/etcd"
)

// How long a case, and a condition within it, may take.
const (
	patience = 15 * time.Minute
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
	{"snapshot", (*shoot).snapshot},
	{"hibernate", (*shoot).hibernate},
	{"one_to_three", (*shoot).oneToThree},
	{"rotate_authorities", (*shoot).rotate},
}

var end = []test{{"migrate", (*shoot).migrate}, {"destroy", (*shoot).destroy}}

var suites = map[string][]test{
	// Installs only the CRDs, without which etcd-druid does not start.
	"definitions": nil,
	"quorate": slices.Concat(life, []test{
		{"refusals", (*shoot).refusals},
		{"provided_certificates", (*shoot).provided},
		{"backups_of_druid", (*shoot).fromDruid},
	}, end),
	"druid": slices.Concat(life, end),
	"adoption": {
		{"deploy_with_druid", (*shoot).deployThree},
		{"join", (*shoot).join},
		{"fence", (*shoot).fence},
		{"abort", (*shoot).abort},
		{"complete", (*shoot).complete},
		{"move_and_abort", (*shoot).moveAndAbort},
		{"move", (*shoot).move},
	},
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
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waited for %s: %w", what, err)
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

func main() {
	// More often than gardenlet, so that a status that is good for a moment only would end a wait too early.
	etcd.DefaultInterval = 250 * time.Millisecond
	etcd.DefaultSevereThreshold = 30 * time.Second
	suite := os.Args[len(os.Args)-1]
	cases, known := suites[suite]
	if !known {
		fmt.Fprintln(os.Stderr, "usage: gardener definitions|quorate|druid|adoption")
		os.Exit(2)
	}
	s, err := newShoot(context.Background(), "seed")
	if err == nil && len(cases) > 0 {
		s.druid = suite != "quorate"
		err = s.begin(context.Background(), !s.druid)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot prepare the seed:", err)
		os.Exit(1)
	}
	result := report{Tests: len(cases), Gardener: version()}
	for _, c := range cases {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		begun := time.Now()
		err := c.run(s, ctx)
		cancel()
		if err == nil {
			result.Passed++
			fmt.Fprintf(os.Stderr, "ok    %s %s, %.0f s\n", result.Gardener, c.name, time.Since(begun).Seconds())
			continue
		}
		fmt.Fprintf(os.Stderr, "FAIL  %s %s: %v\n", result.Gardener, c.name, err)
		if errors.Is(err, errNoEtcd) || suite == "adoption" {
			break
		}
	}
	result.Failed = result.Tests - result.Passed
	result.Acknowledged, result.Lost, result.FailedWrites = s.keys.acknowledged, s.keys.lost, s.keys.failed
	if json.NewEncoder(os.Stdout).Encode(result) != nil || result.Failed > 0 {
		os.Exit(1)
	}
}
