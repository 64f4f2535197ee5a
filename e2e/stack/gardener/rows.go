package main

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

type fields = map[string]any

// A change edits an object that the agent writes, and returns whether the write is admitted.
type change func(object, old fields) bool

// A row is one thing that gardenlet needs, and how to take it away.
type row struct {
	name, resource string
	change         change
	// What runs then. The last case must fail with these words, and no other.
	cases, words string
}

const (
	status     = "etcds/status"
	federation = "federatedetcds"
	workload   = "spec kubernetes "

	toBackupPort = "networking.resources.gardener.cloud/from-etcd-main-client-tcp-8080-allowed-ports"
)

// Those that take longest come first.
var rows = []row{
	{"client TLS: reload", federation, frozen(workload + "clientService tls"), "deploy one_to_three rotate_authorities", "answers"},
	{"peer TLS", status, unless("spec etcd peerUrlTls"), "deploy one_to_three", "observed generation outdated"},
	{"replicas 3", federation, frozen("spec members", "spec allowSingleVoter"), "deploy one_to_three", "1 voters"},
	{"kind Etcd", federation, unless("spec"), "deploy", "observed generation not recorded"},
	{"operation annotation", "etcds", frozen("metadata annotations gardener.cloud/operation"), "deploy", "not yet picked up"},
	{"observedGeneration", status, drop("status observedGeneration"), "deploy", "observed generation not recorded"},
	{"AllMembersUpdated", status, condition("AllMembersUpdated"), "deploy", "AllMembersUpdated is not present"},
	{"ready", status, drop("status ready"), "deploy", "is not ready yet"},
	{"BackupReady", status, condition("BackupReady", "Unknown"), "deploy", "backup for etcd"},
	{"client TLS", federation, drop(workload + "clientService tls"), "deploy", "the certificates are not read yet"},
	{"status.replicas", status, drop("status replicas"), "deploy monitoring", "the autoscaler finds no pod"},
	{"status.selector", status, drop("status selector"), "deploy monitoring", "the autoscaler finds no pod"},
	{"Service: labels", federation, drop(workload + "clientService labels"), "deploy monitoring", "selects 0 Services"},
	{"Service: port names", federation, drop(workload + "clientService backupPort name"), "deploy monitoring", "port backuprestore"},
	{"metrics", "services", onlyEtcd, "deploy monitoring", "no etcdbr_snapshot_required"},
	{"Service: annotations", federation, drop(workload + "clientService annotations"), "deploy settings", "annotations of the Service"},
	{"resources", federation, drop(workload + "resources"), "deploy settings", "the resources"},
	{"storage", federation, drop(workload + "storage"), "deploy settings", "the volume"},
	{"priority", federation, drop(workload + "pods priorityClassName"), "deploy settings", "the priority"},
	{"pod annotations", federation, drop(workload + "pods annotations"), "deploy settings", "annotations of the pod"},
	{"pod labels for NetworkPolicies", federation, drop(workload + "pods labels networking.gardener.cloud/to-dns"), "deploy settings", "labels of the pod"},
	{"NetworkPolicies: agent and peers", "networkpolicies", drop("spec ingress"), "deploy policies", "agent does not reach"},
	{"NetworkPolicies: backup port", federation, drop(workload + "clientService annotations " + toBackupPort), "deploy policies", "gardenlet does not reach"},
	{"quota", federation, drop("spec etcd quotaBytes"), "deploy settings", "the quota"},
	{"defragmentation", federation, drop("spec maintenance"), "deploy settings", "no maintenance window"},
	{"zones", federation, drop(workload + "pods topologySpreadConstraints"), "deploy settings", "not spread"},
	{"snapshot URL", federation, drop(workload + "clientService backupPort anonymous"), "deploy snapshot", "certificate required"},
	{"backup.store", federation, drop("spec backup store", "spec backup credentials"), "deploy snapshot", "the first backup"},
	{"replicas 0", federation, drop("spec hibernate"), "deploy hibernate", "the end of the pods"},
	{"lastErrors", status, drop("status lastErrors"), "backups_of_druid", "waited for the refusal"},
	{"EtcdCopyBackupsTask", "etcdcopybackupstasks/status", unless("spec"), "backups_of_druid", "the copy did not"},
	{"deletion", federation, undeletable, "deploy destroy", "the end of the namespace"},
}

func at(object fields, path string) any {
	value, _, _ := unstructured.NestedFieldNoCopy(object, strings.Fields(path)...)
	return value
}

func put(object fields, path string, value any) bool {
	return unstructured.SetNestedField(object, value, strings.Fields(path)...) == nil
}

func drop(paths ...string) change {
	return func(object, _ fields) bool {
		for _, path := range paths {
			unstructured.RemoveNestedField(object, strings.Fields(path)...)
		}
		return true
	}
}

// frozen keeps the first value of each field.
func frozen(paths ...string) change {
	return func(object, old fields) bool {
		return !slices.ContainsFunc(paths, func(path string) bool {
			return at(old, path) != nil && !put(object, path, at(old, path))
		})
	}
}

// unless denies each write of an object that has this field.
func unless(path string) change {
	return func(object, _ fields) bool { return at(object, path) == nil }
}

// condition removes a condition, or gives it this status.
func condition(kind string, values ...string) change {
	const time = "2026-01-01T00:00:00Z"
	return func(object, _ fields) bool {
		all, _ := at(object, "status conditions").([]any)
		all = slices.DeleteFunc(append([]any{}, all...), func(one any) bool { return one.(fields)["type"] == kind })
		for _, value := range values {
			all = append(all, fields{
				"type": kind, "status": value, "reason": "Test", "message": "", "lastTransitionTime": time, "lastUpdateTime": time,
			})
		}
		return put(object, "status conditions", all)
	}
}

// onlyEtcd leads the backup port to etcd, which has metrics but not those of a sidecar.
func onlyEtcd(service, _ fields) bool {
	ports, _ := at(service, "spec ports").([]any)
	for _, port := range ports {
		if port := port.(fields); port["name"] == "backuprestore" {
			port["targetPort"] = 2379
		}
	}
	return true
}

// undeletable adds a finalizer as one that waits for another site.
func undeletable(object, _ fields) bool {
	const waits = "quorate.test/waits"
	all, _ := at(object, "metadata finalizers").([]any)
	return slices.Contains(all, any(waits)) || put(object, "metadata finalizers", append(all, waits))
}
