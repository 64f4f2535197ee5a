package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"os"
	"strings"
)

// A cloud is a provider with the Secret etcd-backup, as the source of its extension writes it.
type cloud struct {
	name   string
	secret map[string]string
}

// plainS3 has an endpoint, so that etcd-druid finds it too.
var plainS3 = cloud{"aws", map[string]string{
	"accessKeyID": "test", "secretAccessKey": "test", "region": "us-east-1", "endpoint": os.Getenv("BUCKET"),
}}

const workloadToken, issued = "token-of-gardener", "issued-for-the-token"

// AWS and GCP with workload identity. The account of Azure is the one that Azurite documents.
var clouds = []cloud{
	{"aws", map[string]string{"roleARN": "arn:aws-cn:iam::1:role/backup", "token": workloadToken, "region": "cn-north-1"}},
	{"gcp", map[string]string{"token": workloadToken, "projectID": "seed", "serviceaccount.json": `{
		"type": "external_account", "audience": "pool", "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
		"token_url": "https://sts.googleapis.com/v1/token", "credential_source": {"file": "/var/.gcp/token"}}`}},
	{"azure", map[string]string{
		"storageAccount": "devstoreaccount1", "domain": "blob.core.windows.net",
		"storageKey": "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
	}},
}

// answerAsCloud stands in for the hosts of all three; in the agents' pods their names lead here. The XML API of GCS
// differs from S3 in its conditions.
func answerAsCloud(w http.ResponseWriter, r *http.Request) {
	forward := func(host string) {
		to := func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = "http", host }
		(&httputil.ReverseProxy{Rewrite: to}).ServeHTTP(w, r)
	}
	switch {
	case r.Host == "sts.cn-north-1.amazonaws.com.cn" && r.FormValue("WebIdentityToken") == workloadToken:
		fmt.Fprintf(w, `<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>t</SessionToken></Credentials></AssumeRoleWithWebIdentityResult></Response>`, issued)
	case r.Host == "sts.googleapis.com" && r.FormValue("subject_token") == workloadToken:
		fmt.Fprintf(w, `{"access_token": %q}`, issued)
	case strings.HasSuffix(r.Host, ".blob.core.windows.net"):
		forward("127.0.0.1:10000")
	case strings.Contains(r.Header.Get("Authorization"), issued):
		if r.Header.Get("X-Goog-If-Generation-Match") == "0" {
			r.Header.Set("If-None-Match", "*")
		}
		forward(strings.TrimPrefix(os.Getenv("BUCKET"), "http://"))
	default:
		http.Error(w, "not admitted", http.StatusForbidden)
	}
}

// inEachCloud runs the cases with one shoot for each cloud.
func (s *shoot) inEachCloud(cases []test, result *report) error {
	server, served := &http.Server{Addr: ":443", Handler: http.HandlerFunc(answerAsCloud)}, make(chan error, 1)
	go func() {
		served <- server.ListenAndServeTLS(os.Getenv("CLOUDS")+"/tls.crt", os.Getenv("CLOUDS")+"/tls.key")
	}()
	result.Tests *= len(clouds)
	var err error
	for _, cloud := range clouds {
		one := s.sibling()
		one.cloud, result.suite = cloud, cloud.name
		err = errors.Join(err, one.begin(context.Background(), true), one.chained(cases, result))
		s.keys.acknowledged += one.keys.acknowledged
		s.keys.failed += one.keys.failed
		s.keys.lost += one.keys.lost
	}
	closed, ended := server.Close(), <-served
	return errors.Join(err, closed, expect(errors.Is(ended, http.ErrServerClosed), "%w", ended))
}
