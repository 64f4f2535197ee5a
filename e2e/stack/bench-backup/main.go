// Command bench-backup compares restore, compaction and full snapshots of quorate and etcd-backup-restore. Both get the
// same data, and both results must have the HashKV of the running etcd. The last line on stdout is one JSON object.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// cost is what one run of a program took: seconds, seconds of the processor, MiB.
type cost struct{ Wall, CPU, Memory float64 }

// finished is the cost and the output of a program.
type finished struct {
	Cost   cost
	Output []byte
}

// measured runs a program; it returns its cost and its output. A separate process starts it: the kernel counts the
// memory of the parent process as that of the program, and this one is large.
func measured(name string, args ...string) (cost, []byte) { return until("", name, args...) }

// until measures a program that does not exit by itself: it is stopped when it has printed the text.
func until(text, name string, args ...string) (cost, []byte) {
	self, err := os.Executable()
	check(err, "who am I")
	check(exec.Command(self, "-folder", *root, "warm").Run(), "warm up")
	command := exec.Command(self, append([]string{"-folder", *root, "measure", text, name}, args...)...)
	command.Stderr = os.Stderr
	output, err := command.Output()
	check(err, "%s %s", name, strings.Join(args, " "))
	var done finished
	check(json.Unmarshal(output, &done), "what was measured")
	return done.Cost, done.Output
}

// warm touches as much memory as either side needs. A virtual machine returns free memory to its host, and the next
// program would pay for getting it again. A file does it in larger pieces than a program.
func warm() {
	file, err := os.CreateTemp("", "warm")
	check(err, "warm up")
	check(os.Remove(file.Name()), "warm up")
	chunk := make([]byte, 8<<20)
	for range 400 {
		_, err = file.Write(chunk)
		check(err, "warm up")
	}
	check(file.Close(), "warm up")
}

func measure(text, name string, args []string) {
	command := exec.Command(name, args...)
	// etcd-backup-restore looks for its folders there. quorate spools compactions in the usual folder for temporary files.
	command.Env = append(os.Environ(), "HOME="+*root)
	var output, last bytes.Buffer
	command.Stdout = &output
	said, err := command.StderrPipe()
	check(err, "%s", name)
	begin := time.Now()
	check(command.Start(), "%s", name)
	var wall time.Duration
	for lines := bufio.NewScanner(said); lines.Scan(); {
		last.Write(append(lines.Bytes(), '\n'))
		if text != "" && wall == 0 && strings.Contains(lines.Text(), text) {
			wall = time.Since(begin)
			check(command.Process.Signal(syscall.SIGTERM), "end %s", name)
		}
	}
	err = command.Wait()
	if wall == 0 {
		wall = time.Since(begin)
		if text != "" {
			err = fmt.Errorf("it never said %q", text)
		}
	} else {
		err = nil
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, last.String())
	}
	check(err, "%s %s", name, strings.Join(args, " "))
	used := command.ProcessState
	memory := float64(used.SysUsage().(*syscall.Rusage).Maxrss) / 1024
	say(cost{wall.Seconds(), (used.UserTime() + used.SystemTime()).Seconds(), memory}, output.Bytes())
}

func say(used cost, output []byte) {
	line, err := json.Marshal(finished{used, output})
	check(err, "write the result")
	fmt.Println(string(line))
}

func check(err error, format string, args ...any) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "error: "+format+": %v\n", append(args, err)...)
		os.Exit(1)
	}
}

var (
	root      = flag.String("folder", "", "where everything is written; a folder in memory")
	quorate   = flag.String("quorate", "", "the release build of quorate")
	etcdbrctl = flag.String("etcdbrctl", "", "the program of etcd-backup-restore")
	base      = flag.Int("mib", 1024, "size of the base in MiB")
	revisions = flag.Int("revisions", 200_000, "revisions after it")
	runs      = flag.Int("runs", 5, "runs of each; the median counts")
)

// The two ways to do one thing, and the size of the results.
type pair struct {
	name         string
	ours, theirs []cost
}

func main() {
	flag.Parse()
	if flag.Arg(0) == "warm" {
		warm()
		return
	}
	if flag.NArg() > 0 {
		measure(flag.Arg(1), flag.Arg(2), flag.Args()[3:])
		return
	}
	path := func(names ...string) string { return filepath.Join(append([]string{*root}, names...)...) }
	check(exec.Command("age-keygen", "-o", path("key")).Run(), "make a key")
	public, err := exec.Command("age-keygen", "-y", path("key")).Output()
	check(err, "read the key")
	recipient := strings.TrimSpace(string(public))
	live := load(path("live"), path("ours"), path("theirs", "v2"), recipient)
	defer live.close()

	hash := func(file string) (found struct {
		HashKV   uint32
		Revision int64
	}) {
		_, output := measured(*quorate, "snapshot", "inspect", file, "-o", "json")
		check(json.Unmarshal(output, &found), "what inspect said")
		return
	}
	// The sides alternate, so that other load on the machine affects both.
	restore, compact, full := pair{name: "restore"}, pair{name: "compact"}, pair{name: "full"}
	sent, diff := []cost{}, pair{name: "diff"}
	same := true
	for run := range *runs {
		var difference struct{ Keys []any }
		counted := 0
		ours := func() {
			used, output := measured(*quorate, "snapshot", "diff", path("ours"), "--prefix", prefix, "--revision", fmt.Sprint(live.middle), "-o", "json")
			check(json.Unmarshal(output, &difference), "read the difference")
			diff.ours = append(diff.ours, used)
			used, _ = measured(*quorate, "snapshot", "restore", path("ours"), "--data-dir", path("a"), "--bump-revision", "0")
			restore.ours = append(restore.ours, used)
			same = same && hash(path("a", "member", "snap", "db")).HashKV == live.hash
			used, _ = measured(*quorate, "snapshot", "compact", path("ours"), path("a.qseg"), "--keep-from", "latest")
			compact.ours = append(compact.ours, used)
			save := []string{"snapshot", "save", path("saved"), "--endpoint", live.endpoint}
			used, _ = measured(*quorate, save...)
			sent = append(sent, used)
			used, _ = measured(*quorate, append(save, "--data-dir", path("live"))...)
			full.ours = append(full.ours, used)
		}
		compacted := ""
		theirs := func() {
			store := []string{"--storage-provider", "Local", "--store-container"}
			// By default it puts the files of a restore below the working directory, which is on a disk.
			replay := append([]string{"--embedded-etcd-quota-bytes", fmt.Sprint(int64(8) << 30),
				"--restoration-temp-snapshots-dir", path("replayed")}, append(store, "theirs")...)
			used, _ := measured(*etcdbrctl, append([]string{"restore", "--data-dir", path("b")}, replay...)...)
			restore.theirs = append(restore.theirs, used)
			same = same && hash(path("b", "member", "snap", "db")).HashKV == live.hash
			begin := time.Now()
			counted = changed(path("b"), live.middle)
			diff.theirs = append(diff.theirs, cost{Wall: used.Wall + time.Since(begin).Seconds()})
			before := list(path("theirs", "v2"))
			used, _ = measured(*etcdbrctl, append([]string{"compact", "--data-dir", path("c"), "--metrics-scrape-wait-duration", "0s"}, replay...)...)
			compact.theirs = append(compact.theirs, used)
			// It adds the snapshot to the backup.
			for _, file := range list(path("theirs", "v2")) {
				if !slices.Contains(before, file) {
					compacted = file
				}
			}
			used, _ = until("Successfully saved full snapshot", *etcdbrctl, append([]string{"snapshot", "--endpoints", live.endpoint,
				"--compress-snapshots", "--schedule", "0 0 1 1 *", "--delta-snapshot-period", "0"}, append(store, "full")...)...)
			full.theirs = append(full.theirs, used)
		}
		if run%2 == 0 {
			ours()
			theirs()
		} else {
			theirs()
			ours()
		}
		// Both compacted backups have the same content.
		same = same && hash(path("a.qseg")) == hash(compacted) && counted > 0 && counted == len(difference.Keys)
		check(os.Remove(compacted), "remove")
		for _, name := range []string{"a", "a.qseg", "saved", "b", "c", "full"} {
			check(os.RemoveAll(path(name)), "remove")
		}
		check(os.Mkdir(path("saved"), 0o700), "make a folder")
		for _, pair := range []pair{restore, compact, full, diff} {
			fmt.Fprintf(os.Stderr, "run %d %s: ours %.1f, theirs %.1f (s, s CPU, MiB)\n", run+1, pair.name,
				pair.ours[run], pair.theirs[run])
		}
		fmt.Fprintf(os.Stderr, "run %d full, sent by etcd: ours %.1f\n", run+1, sent[run])
	}

	encrypted := encryption(live, recipient, func(file string) { same = same && hash(file).HashKV == live.hash })

	result := map[string]any{"peer": "etcdbrctl", "hash_ok": same, "runs": *runs, "disk_mb_s": disk(path("disk"))}
	spread := 0.0
	for _, pair := range []pair{restore, compact, full} {
		wall := func(c cost) float64 { return c.Wall }
		cpu := func(c cost) float64 { return c.CPU }
		memory := func(c cost) float64 { return c.Memory }
		ratio := func(of func(cost) float64) float64 { return round(median(pair.theirs, of) / median(pair.ours, of)) }
		result[pair.name+"_x"], result[pair.name+"_cpu_x"] = ratio(wall), ratio(cpu)
		result[pair.name+"_encrypted_x"] = round(encrypted[pair.name])
		if pair.name == "full" {
			result["full_memory_mib"] = round(median(pair.ours, memory))
		} else {
			result[pair.name+"_memory_x"] = ratio(memory)
		}
		for _, side := range [][]cost{pair.ours, pair.theirs} {
			spread = max(spread, slices.MaxFunc(side, by(wall)).Wall/slices.MinFunc(side, by(wall)).Wall-1)
		}
	}
	result["spread"] = round(spread)
	// Without access to etcd's own file, etcd's speed is the limit.
	wall := func(c cost) float64 { return c.Wall }
	result["full_sent_x"] = round(median(full.theirs, wall) / median(sent, wall))
	result["diff_x"] = round(median(diff.theirs, wall) / median(diff.ours, wall))
	result["diff_memory_mib"] = round(median(diff.ours, func(c cost) float64 { return c.Memory }))
	line, err := json.Marshal(result)
	check(err, "write the result")
	fmt.Println(string(line))
	if !same {
		os.Exit(1)
	}
}

func list(folder string) []string {
	files, err := filepath.Glob(filepath.Join(folder, "*"))
	check(err, "list %s", folder)
	return files
}

func by(of func(cost) float64) func(a, b cost) int {
	return func(a, b cost) int {
		if of(a) < of(b) {
			return -1
		}
		return 1
	}
}

func median(costs []cost, of func(cost) float64) float64 {
	sorted := slices.Clone(costs)
	slices.SortFunc(sorted, by(of))
	return of(sorted[len(sorted)/2])
}

func round(n float64) float64 { return float64(int(n*100+0.5)) / 100 }

// disk measures how fast the folder accepts data: no result can be faster than that.
func disk(path string) float64 {
	file, err := os.Create(path)
	check(err, "write to the folder")
	chunk, begin := make([]byte, 1<<20), time.Now()
	for range 512 {
		_, err = file.Write(chunk)
		check(err, "write to the folder")
	}
	check(file.Sync(), "sync")
	seconds := time.Since(begin).Seconds()
	check(file.Close(), "close")
	check(os.Remove(path), "remove")
	return round(512 * 1.048576 / seconds)
}
