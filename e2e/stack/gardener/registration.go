package main

import (
	"bytes"
	"errors"
	"io"
	"os"

	"github.com/gardener/gardener/pkg/api/core/validation"
	"github.com/gardener/gardener/pkg/apis/core"
	"github.com/gardener/gardener/pkg/apis/core/install"
	"github.com/gardener/gardener/pkg/chartrenderer"
	"github.com/gardener/gardener/pkg/utils"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/yaml"
)

// render validates a registration as Gardener's API server does, and prints the objects that gardenlet makes of it for
// a seed. Further values are on stdin.
func render(file, seed string) error {
	text, first := os.ReadFile(file)
	more, second := io.ReadAll(os.Stdin)
	rest, third := config.GetConfigWithContext(seed)
	scheme := runtime.NewScheme()
	install.Install(scheme)
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDecoder()
	registration, deployment := &core.ControllerRegistration{}, &core.ControllerDeployment{}
	head, tail, _ := bytes.Cut(text, []byte("\n---\n"))
	if err := errors.Join(first, second, third,
		runtime.DecodeInto(decoder, head, registration), validation.ValidateControllerRegistration(registration).ToAggregate(),
		runtime.DecodeInto(decoder, tail, deployment), validation.ValidateControllerDeployment(deployment).ToAggregate(),
	); err != nil {
		return err
	}
	var values, further fields
	renderer, err := chartrenderer.NewForConfig(rest)
	if err := errors.Join(err, yaml.Unmarshal(deployment.Helm.Values.Raw, &values), yaml.Unmarshal(more, &further)); err != nil {
		return err
	}
	// The sections that gardenlet's controller for installations adds.
	further["gardener"] = fields{
		"version": version(), "clusterTypes": fields{"seedCluster": true}, "garden": fields{"clusterIdentity": "test"},
		"gardenlet": fields{"featureGates": fields{}}, "seed": fields{"name": seed},
	}
	release, err := renderer.RenderArchive(deployment.Helm.RawChart, registration.Name, "extension-quorate-x", utils.MergeMaps(values, further))
	if err != nil {
		return err
	}
	for _, object := range release.AsSecretData() {
		if _, err := os.Stdout.Write(append([]byte("\n---\n"), object...)); err != nil {
			return err
		}
	}
	return nil
}
