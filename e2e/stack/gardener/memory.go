package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

// memory prints the resident memory of each program in the pods of etcd-main. The nodes share the processes of this machine.
func (s *shoot) memory(ctx context.Context) error {
	pods, first := s.pods(ctx, "main")
	processes, second := filepath.Glob("/proc/[0-9]*")
	resident, found := regexp.MustCompile(`(?s)^Name:\s+(\S+).*VmRSS:\s+(\d+)`), map[string][]string{}
	for _, process := range processes {
		// A process that has ended has no files, and matches nothing.
		mounts, _ := os.ReadFile(process + "/mountinfo")
		status, _ := os.ReadFile(process + "/status")
		for _, pod := range pods {
			if match := resident.FindStringSubmatch(string(status)); match != nil && bytes.Contains(mounts, []byte(pod.UID+"/etc-hosts /etc/hosts")) {
				found[match[1]] = append(found[match[1]], match[2])
			}
		}
	}
	fmt.Fprintln(os.Stderr, "      resident KiB:", found)
	return errors.Join(first, second, expect(len(found) >= 2, "the pods have only %v", found))
}
