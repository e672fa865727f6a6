package newnode

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestInheritDetection checks which exporters and extra options new nodes inherit from the options
// file of the local collector.
func TestInheritDetection(t *testing.T) {
	// The field named holds exporters that the user gave, which replace those of --from. The field
	// want lists the exporters and then the extra options, which omit per-node ones such as
	// --listen.
	for _, tc := range []struct {
		name, file string
		named      []netip.Prefix
		want       string
	}{
		{
			name: "as init writes it, with additions",
			file: `OPTIONS="--detect --listen 192.0.2.1:2055 --from 192.0.2.11/32,192.0.2.12 --name a --observe --memory=2048 --sampling 192.0.2.11=100"`,
			want: "[192.0.2.11/32 192.0.2.12/32] [--observe --memory=2048 --sampling 192.0.2.11=100]",
		},
		{name: "edited by hand", file: "# OPTIONS=old\nOPTIONS='--detect \\\n --from=192.0.2.0/28'\n", want: "[192.0.2.0/28] []"},
		{
			name: "other exporters are named", file: `OPTIONS="--detect --from 192.0.2.11 --observe"`,
			named: []netip.Prefix{netip.MustParsePrefix("192.0.2.99/32")}, want: "[192.0.2.99/32] [--observe]",
		},
		{name: "no detection", file: `OPTIONS="--from 192.0.2.11"`, want: "[] []"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := &ClusterSpec{Dir: t.TempDir(), Exporters: tc.named}
			if err := os.WriteFile(filepath.Join(p.Dir, FlowsFile), []byte(tc.file), 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := p.InheritDetection(); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(p.Exporters, p.FlowsExtra); got != tc.want {
				t.Errorf("inherited exporters and options = %s, want %s", got, tc.want)
			}
		})
	}
}

// TestObserveModeIsDefaultOnlyInInteractiveSetup checks that observe mode is off unless the user is
// prompted, and that the default answer at the prompt turns it on.
func TestObserveModeIsDefaultOnlyInInteractiveSetup(t *testing.T) {
	p := &ClusterSpec{Exporters: []netip.Prefix{netip.MustParsePrefix("192.0.2.11/32")}}
	questions := p.Questions(nil)
	observes := func() bool { return strings.HasSuffix(p.FlowsOptions(p.Self), " --observe --until-live") }
	if observes() {
		t.Errorf("before the prompt: FlowsOptions() = %q, want no observe mode", p.FlowsOptions(p.Self))
	}
	// The last question is about observe mode. An invalid answer is followed by an empty one.
	if err := PromptForAnswers(t.Context(), strings.NewReader("perhaps\n\n"), io.Discard, questions[len(questions)-1:]); err != nil || !observes() {
		t.Errorf("after the default answer: FlowsOptions() = %q, error %v; want the suffix --observe --until-live", p.FlowsOptions(p.Self), err)
	}
}
