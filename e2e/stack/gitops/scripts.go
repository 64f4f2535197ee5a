package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/fluxcd/cli-utils/pkg/kstatus/status"
	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// The Lua of packaging/gitops.
type scripts struct{ argo, karmada string }

type verdicts struct {
	Kstatus string `json:"kstatus"`
	Argo    string `json:"argo"`
	Karmada bool   `json:"karmada"`
	// That of Argo CD on the status that Karmada aggregates from this cluster and a finished one.
	Aggregated string `json:"aggregated"`
}

func readScripts(folder string) scripts {
	var files struct {
		Data map[string]string
		Spec struct {
			Customizations map[string]struct{ LuaScript string }
		}
	}
	for _, name := range []string{"argocd-cm.yaml", "karmada.yaml"} {
		check(yaml.Unmarshal(must(os.ReadFile(filepath.Join(folder, name))), &files))
	}
	found := scripts{argo: files.Data["resource.customizations.health.quorate.dev_FederatedEtcd"]}
	for _, customization := range files.Spec.Customizations {
		found.karmada += customization.LuaScript
	}
	return found
}

const aggregate = `
obj.metadata.annotations = {["resourcetemplate.karmada.io/generation"] = "40"}
local done = {status = {observedGeneration = 40, conditions = {{type = "Reconciling", status = "False"}}}}
obj = AggregateStatus({metadata = {generation = 40}}, {done, {status = ReflectStatus(obj)}, done})
`

func (s scripts) judge(object *unstructured.Unstructured) verdicts {
	run := func(script string) lua.LValue {
		// Both tools give scripts little more than the base library.
		state := lua.NewState(lua.Options{SkipOpenLibs: true})
		defer state.Close()
		lua.OpenBase(state)
		state.SetGlobal("obj", value(state, object.Object))
		check(state.DoString(script))
		return state.Get(-1)
	}
	health := func(script string) string { return run(script).(*lua.LTable).RawGetString("status").String() }
	return verdicts{
		Kstatus:    must(status.Compute(object)).Status.String(),
		Argo:       health(s.argo),
		Karmada:    run(s.karmada+"return InterpretHealth(obj)") == lua.LTrue,
		Aggregated: health(s.karmada + aggregate + s.argo),
	}
}

func value(state *lua.LState, json any) lua.LValue {
	table := state.NewTable()
	switch json := json.(type) {
	case map[string]any:
		for key, field := range json {
			table.RawSetString(key, value(state, field))
		}
	case []any:
		for _, item := range json {
			table.Append(value(state, item))
		}
	case bool:
		return lua.LBool(json)
	case int64:
		return lua.LNumber(json)
	case nil:
		return lua.LNil
	default:
		return lua.LString(fmt.Sprint(json))
	}
	return table
}
