// Applies the object on stdin and waits for it, with the library that Flux uses. Prints the result as JSON, with the
// verdicts of kstatus, Argo CD and Karmada on each state that the object had meanwhile.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/utils"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	cluster := flag.String("context", "", "the context in the kubeconfig")
	folder := flag.String("scripts", "packaging/gitops", "the folder with the checks for Argo CD and Karmada")
	timeout := flag.Duration("timeout", 5*time.Minute, "the time limit of the wait")
	override := flag.String("override-manager", "", "a field manager whose fields are removed, as with this flag of Flux")
	flag.Parse()

	ctx, object, scripts := context.Background(), must(utils.ReadObject(os.Stdin)), readScripts(*folder)
	api := must(client.NewWithWatch(must(config.GetConfigWithContext(*cluster)), client.Options{}))
	list := &unstructured.UnstructuredList{}
	list.SetGroupVersionKind(object.GroupVersionKind())
	changes := must(api.Watch(ctx, list, client.InNamespace(object.GetNamespace()), client.MatchingFields{"metadata.name": object.GetName()}))
	recorded := make(chan []verdicts)
	go func() {
		var states []verdicts
		for change := range changes.ResultChan() {
			if state, ok := change.Object.(*unstructured.Unstructured); ok && state.GetKind() == object.GetKind() {
				states = append(states, scripts.judge(state))
			}
		}
		recorded <- states
	}()

	owner := ssa.Owner{Field: "kustomize-controller", Group: "kustomize.toolkit.fluxcd.io"}
	flux := ssa.NewResourceManager(api, polling.NewStatusPoller(api, api.RESTMapper(), polling.Options{}), owner)
	options := ssa.DefaultApplyOptions()
	if *override != "" {
		options.Cleanup.FieldManagers = []ssa.FieldManager{
			{Name: *override, OperationType: metav1.ManagedFieldsOperationApply},
			{Name: *override, OperationType: metav1.ManagedFieldsOperationUpdate},
		}
	}
	must(flux.Apply(ctx, object, options))
	result := map[string]any{}
	if err := flux.Wait([]*unstructured.Unstructured{object}, ssa.WaitOptions{Interval: time.Second, Timeout: *timeout, FailFast: true}); err != nil {
		result["error"] = err.Error()
	}
	changes.Stop()
	result["states"] = <-recorded
	check(json.NewEncoder(os.Stdout).Encode(result))
}
