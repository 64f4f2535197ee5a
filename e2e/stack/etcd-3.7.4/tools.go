//go:build tools

// Package tools keeps the programs that build.sh builds in go.mod; it is never compiled.
package tools

import (
	_ "go.etcd.io/etcd/server/v3"
)
