//go:build previous

package main

import (
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	"github.com/go-logr/logr"
)

func (s *shoot) component(values etcd.Values) etcd.Interface {
	return etcd.New(logr.Discard(), s.client, s.namespace, s.secrets, values)
}
