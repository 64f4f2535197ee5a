//go:build tools

package tools // keeps the programs below in go.mod
import _ "github.com/cilium/cilium/pkg/loadbalancer/repl"
