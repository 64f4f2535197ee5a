package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// encryption returns how many times longer a restore, a compaction and a full snapshot take with encryption.
// The speed of a machine drifts by more than that difference. So each figure is the median of the ratios of two runs
// that follow each other directly, in alternating order. restored gets the database of each encrypted restore.
func encryption(live living, recipient string, restored func(file string)) map[string]float64 {
	out := filepath.Join(*root, "a")
	sources := [][]string{
		{filepath.Join(*root, "ours")},
		{filepath.Join(*root, "encrypted"), "--identity", filepath.Join(*root, "key")},
	}
	recipients := [][]string{nil, {"--recipient", recipient}}
	ratios := map[string][]float64{}
	for turn := range 2**runs + 1 {
		for _, name := range []string{"restore", "compact", "full"} {
			var wall [2]float64
			for _, side := range []int{turn % 2, 1 - turn%2} {
				args := map[string][]string{
					"restore": slices.Concat([]string{"restore"}, sources[side], []string{"--data-dir", out, "--bump-revision", "0"}),
					"compact": slices.Concat([]string{"compact"}, sources[side], []string{filepath.Join(out, "a.qseg"), "--keep-from", "latest"}),
					"full":    slices.Concat([]string{"save", out, "--endpoint", live.endpoint, "--data-dir", filepath.Join(*root, "live")}, recipients[side]),
				}[name]
				if name != "restore" {
					check(os.Mkdir(out, 0o700), "make a folder")
				}
				used, _ := measured(*quorate, append([]string{"snapshot"}, args...)...)
				wall[side] = used.Wall
				if name == "restore" && side == 1 {
					restored(filepath.Join(out, "member", "snap", "db"))
				}
				check(os.RemoveAll(out), "remove")
			}
			fmt.Fprintf(os.Stderr, "pair %d %s: plain %.2f s, encrypted %.2f s\n", turn+1, name, wall[0], wall[1])
			ratios[name] = append(ratios[name], wall[1]/wall[0])
		}
	}
	medians := map[string]float64{}
	for name, all := range ratios {
		slices.Sort(all)
		medians[name] = all[len(all)/2]
	}
	return medians
}
