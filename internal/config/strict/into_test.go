package strict_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/config/strict"
)

type site struct {
	Name  string            `yaml:"name" parse:"upper" required:"write a name"`
	Zone  string            `yaml:"zone" parse:"upper"`
	Tags  map[string]string `yaml:"tags" parse:"upper"`
	Hosts []struct {
		Port int `yaml:"port"`
	} `yaml:"hosts"`
}

func (v *site) SetDefaults() { v.Zone = "UTC" }

func (v *site) CheckSection(s *strict.Section) {
	if len(v.Hosts) > 1 && v.Hosts[0] == v.Hosts[1] {
		s.AddProblem("hosts[1].port", "is used twice")
	}
}

func decodeSite(text string) (site, error) {
	r := strict.NewReader("f")
	r.Parsers = map[string]strict.Parser{"upper": func(text string) (any, error) {
		if strings.Contains(text, "!") {
			return text, errors.New("is too loud")
		}
		return strings.ToUpper(text), nil
	}}
	var v site
	if s, ok := r.ParseRootSection([]byte(text)); ok {
		s.Decode(&v)
	}
	return v, r.Err()
}

func TestDecodeAppliesParsersAndDefaults(t *testing.T) {
	got, err := decodeSite("name: a\nzone: \"\"\ntags: {k.1: v}\n")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(site{Name: "A", Zone: "UTC", Tags: map[string]string{"k.1": "V"}}, got); diff != "" {
		t.Errorf("site (-want +got):\n%s", diff)
	}
}

func TestDecodeReportsAllProblemsWithPositions(t *testing.T) {
	_, err := decodeSite("zone: b!\ntags: {k: v!}\nhosts:\n  - port: 1\n  - port: 1\n  - prot: 2\n  - ~\n")
	want := []string{
		"f:1:1: name: is missing; write a name",
		"f:1:7: zone: is too loud",
		"f:2:11: tags.k: is too loud",
		"f:5:11: hosts[1].port: is used twice",
		`f:6:5: hosts[2].prot: unknown key; did you mean "port"?`,
		"f:7:5: hosts[3]: must be a mapping, but is an empty value; write KEY: VALUE",
	}
	if err == nil {
		t.Fatalf("no error, want %q", want)
	}
	if diff := cmp.Diff(want, strings.Split(err.Error(), "\n")); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}
