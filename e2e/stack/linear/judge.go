package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// A key as a register: the value, or nothing.
var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		was, o := state.(string), input.(operation)
		switch {
		case o.kind == read:
			return o.found == was, was
		case o.kind == write:
			return true, o.id
		case o.kind == remove:
			return !o.known || o.found == was, ""
		case o.swapped:
			return o.expected == was, o.id
		default:
			return o.found == was && o.expected != was, was
		}
	},
	DescribeOperation: func(input, _ any) string {
		o := input.(operation)
		return fmt.Sprintf("%s %s expected=%q found=%q swapped=%v known=%v", o.kind, o.id, o.expected, o.found, o.swapped, o.known)
	},
}

// Checks each key separately. The result of an operation without an answer is known from the watches: either it
// happened before its event arrived, or never.
func judge(folder string, histories []history, seen []event, report *report) error {
	heard := map[string]int64{}
	for _, e := range seen {
		id, deletion := strings.CutPrefix(e.key, prefix+"deleted/")
		if !deletion {
			id = e.value
		}
		if _, known := heard[id]; !known && !e.deleted {
			heard[id] = e.at
		}
	}
	byKey := map[string][]porcupine.Operation{}
	for _, history := range histories {
		for _, o := range history.operations {
			report.Operations++
			if !o.known {
				report.Unknown++
				at, happened := heard[o.id]
				if !happened {
					continue
				}
				o.end, o.swapped = max(at, o.call), o.kind == swap
			}
			byKey[o.key] = append(byKey[o.key], porcupine.Operation{ClientId: history.client, Input: o, Call: o.call, Return: o.end})
		}
	}
	for key, operations := range byKey {
		report.Histories++
		result, info := porcupine.CheckOperationsVerbose(model, operations, time.Minute)
		if result == porcupine.Ok {
			continue
		}
		report.Nonlinearizable++
		name := filepath.Join(folder, strings.ReplaceAll(strings.TrimPrefix(key, prefix), "/", "-"))
		fmt.Fprintf(os.Stderr, "linear: %s: %s; see %s.html\n", key, result, name)
		if err := keep(name, operations, info); err != nil {
			return err
		}
	}
	return nil
}

func keep(name string, operations []porcupine.Operation, info porcupine.LinearizationInfo) error {
	lines := make([]string, 0, len(operations))
	for _, o := range operations {
		lines = append(lines, fmt.Sprintf("%d %d %d %s", o.Call, o.Return, o.ClientId, model.DescribeOperation(o.Input, nil)))
	}
	text, err := json.MarshalIndent(lines, "", " ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(name+".json", text, 0o644); err != nil {
		return err
	}
	return porcupine.VisualizePath(model, info, name+".html")
}
