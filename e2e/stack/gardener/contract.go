package main

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const (
	// On a namespace: the number of the row that its shoot lacks.
	withoutLabel = "quorate.test/without"
	rowsAtOnce   = 8
)

// admit applies the change to the writes of the agent, and leaves those of gardenlet alone.
func (r row) admit(_ context.Context, asked admission.Request) admission.Response {
	if !strings.HasPrefix(asked.UserInfo.Username, "system:serviceaccount:"+agents+":") {
		return admission.Allowed("")
	}
	var object, old fields
	err := json.Unmarshal(asked.Object.Raw, &object)
	if err == nil && len(asked.OldObject.Raw) > 0 {
		err = json.Unmarshal(asked.OldObject.Raw, &old)
	}
	if err == nil && !r.change(object, old) {
		return admission.Denied("without " + r.name)
	}
	changed, unwritten := json.Marshal(object)
	if err := errors.Join(err, unwritten); err != nil {
		return admission.Errored(http.StatusInternalServerError, err)
	}
	return admission.PatchResponseFromRaw(asked.Object.Raw, changed)
}

// webhooks serves one for each row. The API server has the same loopback as this program.
func webhooks() (*httptest.Server, *registration.MutatingWebhookConfiguration) {
	routes := http.NewServeMux()
	server := httptest.NewTLSServer(routes)
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	all := &registration.MutatingWebhookConfiguration{GenerateName: "contract-"}
	for index, r := range rows {
		number := strconv.Itoa(index)
		routes.Handle("/"+number, &admission.Webhook{Handler: admission.HandlerFunc(r.admit)})
		all.Webhooks = append(all.Webhooks, registration.MutatingWebhook{
			Name:              "row-" + number + ".quorate.test",
			ClientConfig:      registration.WebhookClientConfig{URL: new(server.URL + "/" + number), CABundle: root},
			NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{withoutLabel: number}},
			Rules:             writesOf(r.resource),
			SideEffects:       new(registration.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
		})
	}
	return server, all
}

// A yardstick is a case, and the time that it takes for a shoot that lacks nothing.
type yardstick struct {
	test
	took func() time.Duration
}

var errStopped = errors.New("stopped")

// limited stops the case when it has had twice that time, and a bit: gardenlet would wait for minutes.
func (y yardstick) limited(ctx context.Context, s *shoot) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begun := time.Now()
	go func() { time.AfterFunc(time.Until(begun.Add(2*y.took()+20*time.Second)), cancel) }()
	err := y.run(s, ctx)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w; %w", err, errStopped)
	}
	return err
}

// lacking runs the cases of a row in a new shoot, and returns the error of the last.
func (s *shoot) lacking(index int, cases map[string]yardstick) (noticed, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	s = s.sibling()
	s.labels = map[string]string{withoutLabel: strconv.Itoa(index)}
	if err := s.begin(ctx, true); err != nil {
		return nil, err
	}
	defer func() {
		namespace := &corev1.Namespace{Name: s.namespace}
		err = errors.Join(err, s.client.Delete(context.Background(), namespace))
	}()
	names := strings.Fields(rows[index].cases)
	for _, name := range names[:len(names)-1] {
		if err := cases[name].run(s, ctx); err != nil {
			return nil, fmt.Errorf("%s failed, which does not need it: %w", name, err)
		}
	}
	last := cases[names[len(names)-1]]
	named := func() bool { return noticed != nil && strings.Contains(noticed.Error(), rows[index].words) }
	// Beside other shoots, a case may be stopped before it has come to the row.
	if noticed = last.limited(ctx, s); errors.Is(noticed, errStopped) && !named() {
		noticed = last.limited(ctx, s)
	}
	return noticed, expect(named(), "%s ended with: %v", last.name, noticed)
}

// contract takes each row away from a shoot of its own, while this shoot goes through the same cases with all of them.
func (s *shoot) contract(whole []test, result *report) error {
	server, configuration := webhooks()
	defer server.Close()
	if err := s.client.Create(context.Background(), configuration); err != nil {
		return err
	}
	cases, times := map[string]yardstick{}, map[string]chan time.Duration{}
	for _, c := range whole {
		took := make(chan time.Duration, 1)
		cases[c.name], times[c.name] = yardstick{c, sync.OnceValue(func() time.Duration { return <-took })}, took
	}
	var running sync.WaitGroup
	passed, places := make(chan bool, len(rows)), make(chan bool, rowsAtOnce)
	running.Go(func() {
		for index, r := range rows {
			places <- true
			running.Go(func() {
				defer func() { <-places }()
				noticed, err := s.lacking(index, cases)
				if err != nil {
					fmt.Fprintf(os.Stderr, "FAIL  without %s: %v\n", r.name, err)
					return
				}
				passed <- true
				fmt.Fprintf(os.Stderr, "ok    without %s, %s ends with: %.250q\n", r.name, r.cases, noticed)
			})
		}
	})
	for _, c := range whole {
		begun := time.Now()
		_ = s.try(c, result)
		times[c.name] <- time.Since(begun)
	}
	running.Wait()
	result.Tests, result.Passed = result.Tests+len(rows), result.Passed+len(passed)
	return s.client.Delete(context.Background(), configuration)
}
