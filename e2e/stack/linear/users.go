package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The prefix of all keys.
const prefix = "linear/"

// How long an operation may take.
const deadline = 2 * time.Second

// A client for each site, whose endpoints begin with that site and include all others. Each site has its own CA.
func connect(sites []string) ([]*clientv3.Client, error) {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	var urls []string
	for _, site := range sites {
		parts := strings.Split(site, ",")
		if len(parts) != 4 {
			return nil, fmt.Errorf("%q is not URL,CA,CERTIFICATE,KEY", site)
		}
		roots, err := os.ReadFile(parts[1])
		if err != nil {
			return nil, err
		}
		config.RootCAs.AppendCertsFromPEM(roots)
		pair, err := tls.LoadX509KeyPair(parts[2], parts[3])
		if err != nil {
			return nil, err
		}
		config.Certificates = append(config.Certificates, pair)
		urls = append(urls, parts[0])
	}
	var users []*clientv3.Client
	for i := range urls {
		user, err := clientv3.New(clientv3.Config{
			Endpoints:            append(append([]string{}, urls[i:]...), urls[:i]...),
			DialTimeout:          deadline,
			DialKeepAliveTime:    2 * time.Second,
			DialKeepAliveTimeout: 2 * time.Second,
			TLS:                  config,
			Logger:               zap.NewNop(),
		})
		if err != nil {
			return nil, err
		}
		users = append(users, user)
	}
	return users, nil
}

// The current revision, as soon as any endpoint answers.
func revision(ctx context.Context, user *clientv3.Client) (int64, error) {
	for began := time.Now(); ; {
		now, cancel := context.WithTimeout(ctx, deadline)
		answer, err := user.Get(now, prefix)
		cancel()
		if err == nil {
			return answer.Header.Revision, nil
		}
		if time.Since(began) > calm {
			return 0, fmt.Errorf("no answer within %v: %w", calm, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// All keys after the last write, and their revision; all watchers have reached that.
func settle(ctx context.Context, users []*clientv3.Client, watchers []*watcher) (*clientv3.GetResponse, int64, error) {
	// Proposals that were never answered may still be applied.
	time.Sleep(3 * deadline)
	if _, err := revision(ctx, users[0]); err != nil {
		return nil, 0, err
	}
	now, cancel := context.WithTimeout(ctx, calm)
	defer cancel()
	mark, err := users[0].Put(now, prefix+"end", "")
	if err != nil {
		return nil, 0, err
	}
	all, err := users[0].Get(now, prefix, clientv3.WithPrefix(), clientv3.WithRev(mark.Header.Revision))
	if err != nil {
		return nil, 0, err
	}
	for _, w := range watchers {
		for w.reached() < mark.Header.Revision {
			select {
			case <-now.Done():
				return nil, 0, fmt.Errorf("a watch is at %d after %v, not at %d", w.reached(), calm, mark.Header.Revision)
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
	return all, mark.Header.Revision, nil
}
