package bench_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// A call is made callRuns times, but not again once it has taken callPatience in all.
const (
	callRuns     = 5
	callPatience = 3 * time.Second
)

// BenchmarkCalls times everything that users call, on a usual and on a large installation, and
// prints the slowest first. It fails if a call that shows one screen misses its target. With -bench
// Calls/SIZE/PATTERN it times only some entry points.
func BenchmarkCalls(b *testing.B) {
	ctx, cancel := context.WithTimeout(context.Background(), budget)
	defer cancel()
	s := &suite{ctx: ctx, binary: binary(b), report: newReport()}
	began := time.Now()
	for _, size := range []installationSize{
		{name: "usual", customers: 200, incidents: 1000, attacks: 20, target: 200 * time.Millisecond},
		{name: "large", customers: 20_000, incidents: 100_000, attacks: 2000, target: time.Second},
	} {
		b.Run(size.name, func(b *testing.B) { measureCalls(b, s, size) })
	}
	s.finish(b, time.Since(began))
}

func measureCalls(b *testing.B, s *suite, size installationSize) {
	b.Helper()
	in := newInstallation(b, s, size)
	all := entryPoints(b, s.binary)
	var figures []figure
	for _, name := range all {
		listed, _ := callsOf(name, all)
		for _, c := range listed {
			b.Run(strings.ReplaceAll(name, "/", " "), func(b *testing.B) {
				f := in.measure(b, name, c)
				b.ReportMetric(f.Value*1e6, "ns/op")
				figures = append(figures, f)
			})
		}
	}
	slices.SortStableFunc(figures, func(x, y figure) int { return cmp.Compare(y.Value, x.Value) })
	for _, f := range figures {
		s.report.add(f)
	}
}

// measure repeats a call, and returns its median duration.
func (in *installation) measure(b *testing.B, name string, c call) figure {
	b.Helper()
	var took []time.Duration
	var output []byte
	node := in.l.nodes[0].cmd.Process.Pid
	nodeBefore := processorSeconds(b, node)
	in.commandTime = 0
	for first := time.Now(); len(took) < callRuns && time.Since(first) < callPatience; {
		expanded := in.expand(c)
		began := time.Now()
		var err error
		output, err = in.perform(name, expanded)
		took = append(took, time.Since(began))
		if err != nil {
			b.Fatalf("%s %+v: %.1000v", name, expanded, err)
		}
	}
	runs := float64(len(took))
	f := figure{
		Chapter: fmt.Sprintf("The %s installation: %d customers, %d past incidents and %d attacks", in.size.name, in.size.customers, in.size.incidents, in.size.attacks),
		Name:    strings.Join(strings.Fields(name+" "+c.id+" "+c.args), " "), Value: milli(quantile(took, 0.5)), Unit: "ms",
		Definition: fmt.Sprintf("median of %d, longest %.0f ms; %d bytes; CPU: client %.0f ms, node %.0f ms", len(took), milli(slices.Max(took)), len(output),
			milli(in.commandTime)/runs, 1000*(processorSeconds(b, node)-nodeBefore)/runs),
	}
	if !c.bulk {
		f.AtMost = milli(in.size.target)
	}
	return f
}

// perform makes an expanded call, and returns its output.
func (in *installation) perform(name string, c call) ([]byte, error) {
	kind, rest, _ := strings.Cut(name, " ")
	if kind == kindCommand {
		return in.runCommand(c.exitCode, strings.Fields(rest+" "+c.args)...)
	}
	path := wildcards.ReplaceAllLiteralString(strings.TrimSuffix(rest, "{$}"), c.id) + "?" + c.args
	switch {
	case kind == kindPage:
		return in.request(in.asAdmin, http.MethodGet, in.desk+path, "")
	case name == "POST /v1/signals" || name == "GET /v1/signals/targets":
		return in.request(in.asDetector, kind, in.rest+path, c.body)
	default:
		return in.request(in.asAdmin, kind, in.rest+path, c.body)
	}
}

// runCommand runs the binary as an administrator. It accepts the given exit code besides 0.
func (in *installation) runCommand(exitCode int, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(in.l.ctx, in.l.binary, args...)
	cmd.Env = append(os.Environ(), in.environment...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil && cmd.ProcessState.ExitCode() != exitCode {
		return nil, fmt.Errorf("%w: %s%s", err, &stderr, out)
	}
	in.commandTime += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return out, nil
}

func (in *installation) request(client *http.Client, method, url, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(in.l.ctx, method, "https://"+url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	out, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, out)
	}
	return out, err
}
