package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	constants "github.com/gardener/gardener/pkg/apis/core/v1beta1/constants"
	"github.com/gardener/gardener/pkg/component/etcd/etcd"
	secretsutils "github.com/gardener/gardener/pkg/utils/secrets"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// An API server gives a request more time than this.
const deadline = 10 * time.Second

// Under quorate no write takes longer: etcd may drop one attempt of a second at a change of leader, and a busy machine
// may delay the next.
const longestPause = 3 * time.Second

// identity is what an API server would get now: the bundle of ca-etcd, and the Secret etcd-client.
func (s *shoot) identity(ctx context.Context) (*tls.Config, error) {
	secret, err := etcd.GenerateClientCertificate(ctx, s.secrets)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(secret.Data["tls.crt"], secret.Data["tls.key"])
	authority, _ := s.secrets.Get(constants.SecretNameCAETCD)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.Data[secretsutils.DataKeyCertificateBundle])
	// Shown also if the server does not ask for its authority.
	shown := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	return &tls.Config{RootCAs: roots, GetClientCertificate: shown}, err
}

// connect uses the one address that an API server has.
func (s *shoot) connect(ctx context.Context, name string) (*clientv3.Client, error) {
	identity, err := s.identity(ctx)
	if err != nil {
		return nil, err
	}
	url := fmt.Sprintf("https://%s-client.%s:2379", name, s.namespace)
	config := clientv3.Config{Endpoints: []string{url}, TLS: identity, Logger: zap.NewNop()}
	if s.address != "" {
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", s.address)
		}
		config.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dial)}
	}
	return clientv3.New(config)
}

// request sends one request over a new connection, and wants the status 200.
func request(ctx context.Context, method, url, body string, identity *tls.Config) (string, error) {
	asked, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	transport := &http.Transport{TLSClientConfig: identity.Clone(), DisableKeepAlives: true}
	answer, err := (&http.Client{Transport: transport, Timeout: deadline}).Do(asked)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	return string(text), errors.Join(err, expect(answer.StatusCode == http.StatusOK, "%s: %s", url, answer.Status))
}

// keys counts the writes to etcd-main.
type keys struct {
	acknowledged, failed, lost int
	cluster                    uint64
	// Attempts that were repeated.
	retried int
	// The members that etcd-druid has had at first.
	olds []uint64
}

func key(number int) string { return fmt.Sprintf("/test/%09d", number) }

// put writes the next key as a client that retries.
func (k *keys) put(c *clientv3.Client) error {
	var err error
	for end := time.Now().Add(deadline); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_, err = c.Put(ctx, key(k.acknowledged), "value")
		cancel()
		if err == nil {
			k.acknowledged++
			return nil
		}
		k.retried++
	}
	k.failed++
	return err
}

// underLoad does some work while a client with the present certificates writes.
func (s *shoot) underLoad(ctx context.Context, work ...func(context.Context) error) error {
	c, err := s.connect(ctx, "etcd-main")
	if err != nil {
		return err
	}
	defer c.Close()
	done := make(chan error, 1)
	go func() { done <- steps(ctx, work...) }()
	var failed error
	for {
		// gardenlet has no limit for pauses. etcd-druid exceeds the deadline when it restarts members, so there they are only counted.
		begun := time.Now()
		err := s.keys.put(c)
		if took := time.Since(begun); failed == nil && !s.druid {
			failed = errors.Join(err, expect(took <= longestPause, "a write has taken %s", took))
		}
		select {
		case err := <-done:
			return errors.Join(err, failed, s.kept(ctx))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// kept checks that the same etcd cluster has every acknowledged key.
func (s *shoot) kept(ctx context.Context) error {
	c, err := s.connect(ctx, "etcd-main")
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, 3*deadline)
	defer cancel()
	found, err := c.Get(ctx, key(0), clientv3.WithRange(key(s.keys.acknowledged)), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if s.keys.cluster == 0 {
		s.keys.cluster = found.Header.ClusterId
	}
	s.keys.lost = max(s.keys.lost, s.keys.acknowledged-int(found.Count))
	return errors.Join(expect(s.keys.lost == 0, "%d keys are lost", s.keys.lost),
		expect(s.keys.cluster == found.Header.ClusterId, "this is another etcd cluster"))
}
