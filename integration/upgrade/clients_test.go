package upgrade

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// response is the comparable part of a server's response to a command or request.
type response struct {
	Code   int      // exit code, or HTTP status
	Fields []string // JSON paths with their types
}

// callHTTPS sends a request to the HTTPS listener. It authenticates with token if that is set, and
// otherwise with the certificate of the role.
func (n *node) callHTTPS(method, path, role, token, body string) (code int, answer []byte) {
	n.t.Helper()
	dir := filepath.Join(n.dir, "data", "pki", role)
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	if err != nil {
		n.t.Fatal(err)
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		n.t.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
	config.RootCAs.AppendCertsFromPEM(ca)
	if token == "" {
		config.Certificates = []tls.Certificate{cert}
	}
	tr := &http.Transport{TLSClientConfig: config}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(n.t.Context(), method, "https://"+n.rest+path, strings.NewReader(body))
	if err != nil {
		n.t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	r, err := (&http.Client{Transport: tr, Timeout: waitTimeout}).Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer r.Body.Close()
	if answer, err = io.ReadAll(r.Body); err != nil {
		n.t.Fatal(err)
	}
	return r.StatusCode, answer
}

// jsonFieldTypes returns the sorted paths in a JSON text, each with the type of its value. All
// elements of a list share one path.
func jsonFieldTypes(t *testing.T, text []byte) []string {
	t.Helper()
	seen := map[string]bool{}
	var walk func(path string, v any)
	walk = func(path string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for k, member := range v {
				walk(path+"."+k, member)
			}
		case []any:
			seen[path+": list"] = true
			for _, member := range v {
				walk(path+"[]", member)
			}
		case nil:
		default:
			seen[fmt.Sprintf("%s: %T", path, v)] = true
		}
	}
	d := json.NewDecoder(bytes.NewReader(text))
	for {
		var v any
		if err := d.Decode(&v); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("cannot decode %q as JSON: %v", text, err)
		}
		walk("", v)
	}
	var out []string
	for f := range seen {
		out = append(out, f)
	}
	slices.Sort(out)
	return out
}

// commands lists the commands of the tutorial, and some more. Each begins with the role that runs
// it.
var commands = [][]string{
	{"admin", "check", "--config", "node.yaml"},
	{"admin", "cluster", "status"},
	{"admin", "plan", "-f", "inventory.yaml"},
	{"admin", "apply", "-f", "inventory.yaml"},
	{"operator", "customer", "lookup", "203.0.113.5"},
	{"operator", "customer", "list"},
	{"operator", "customer", "show", "uni-a"},
	{"operator", "document", "list"},
	{"operator", "peers"},
	{"detector", "signal", "send", "--attack", "dns-1", "--target", "203.0.113.10", "--vector", "dns_amplification", "--bps", "4e9"},
	{"operator", "rules"},
	{"operator", "mitigation", "preview", "--target", "203.0.113.0/28", "--match", "proto udp", "--discard", "--lifetime", "10m"},
	{"operator", "mitigation", "start", "--target", "203.0.113.0/28", "--match", "proto udp", "--discard", "--lifetime", "10m", "--reason", "flood, ticket 4711"},
	{"operator", "mitigation", "list"},
	{"operator", "mitigation", "start", "--target", "203.0.113.5", "--discard", "--reason", "attack on the link"},
	{"operator", "mitigation", "show", "M2"},
	{"operator", "mitigation", "show", "M1", "--why"},
	{"operator", "mitigation", "extend", "M2", "--lifetime", "20m", "--reason", "it goes on"},
	{"detector", "mitigation", "withdraw", "M2", "--reason", "a detector may not"},
	{"detector", "signal", "end", "--attack", "dns-1", "--seq", "2"},
	{"operator", "mitigation", "withdraw-all", "--reason", "flood is over"},
	{"operator", "mitigation", "show", "M99"},
	{"operator", "no-such-command"},
	{"operator", "audit", "list"},
	{"operator", "audit", "verify"},
	{"operator", "detector", "list"},
	{"operator", "policy", "list"},
	{"admin", "token", "list"},
	{"admin", "cluster", "freeze", "--for", "10m", "--reason", "test"},
	{"admin", "cluster", "unfreeze", "--reason", "test"},
	{"detector", "signal", "send", "--attack", "dns-2", "--target", "203.0.113.12", "--vector", "dns_amplification", "--bps", "4e9"},
	{"operator", "attack", "list"},
	{"operator", "mitigation", "start", "--target", "203.0.113.13", "--match", "proto udp", "--rate", "10Mbps", "--reason", "flood"},
	{"operator", "mitigation", "extend", "M4", "--by", "10m", "--reason", "it goes on"},
	{"operator", "mitigation", "extend", "M4", "--lifetime", "5m", "--shorten", "--reason", "nearly over"},
	{"operator", "mitigation", "change", "M4", "--discard", "--reason", "it grows"},
	{"operator", "links", "status"},
	{"operator", "links", "list"},
	{"operator", "upstream", "list"},
	{"operator", "document", "get", "Safeguards/default"},
	{"operator", "mitigation", "start", "--target", "203.0.113.13", "--match", "proto udp sport 53", "--rate", "20Mbps", "--reason", "weaker than M4"},
	{"operator", "scrubber", "list"},
	{"admin", "cluster", "finalize", "--reason", "nothing to do"},
	{"operator", "detector", "status"},
	{"operator", "attack", "show", "M3"},
	{"operator", "attack", "list", "--since", "1h"},
	{"operator", "mitigation", "withdraw", "M3", "--legitimate", "--reason", "a resolver"},
	{"operator", "mitigation", "exception", "list"},
	{"operator", "mitigation", "exception", "remove", "M3", "--reason", "it was an attack"},
}

// requests lists the documented HTTPS calls, each as method, path, role (or "token") and body.
var requests = [][4]string{
	{"GET", "/v1/cluster", "operator", ""},
	{"GET", "/v1/documents", "operator", ""},
	{"GET", "/v1/documents/Customer/uni-a", "operator", ""},
	{"GET", "/v1/lookup?address=203.0.113.5", "operator", ""},
	{
		"POST", "/v1/mitigations", "operator",
		`{"request_id":"5f0c7f0e-2c0b-4d53-8a5c-0a2f5f1f1d11","reason":"DNS flood","targets":["203.0.113.20"],"match":"proto udp sport 53","action":{"rate":"10Mbps"},"lifetime":"600s"}`,
	},
	{"POST", "/v1/mitigations", "detector", `{"reason":"x","targets":["203.0.113.20"],"action":{"discard":true}}`},
	{"POST", "/v1/signals", "detector", `{"signals":[{"attack_id":"a","seq":"1","kind":"SIGNAL_KIND_START","targets":["203.0.113.30"],"vector":"ntp_amplification","bits_per_second":1e9}]}`},
	{"GET", "/v1/mitigations?limit=5", "operator", ""},
	{
		"POST", "/v1/webhooks/alertmanager", "token",
		`{"version":"4","status":"firing","alerts":[{"status":"firing","labels":{"alertname":"DDoS","target":"203.0.113.11","vector":"dns_amplification"},
			"annotations":{"bits_per_second":"4e9"},"startsAt":"2026-01-01T00:00:00Z","endsAt":"0001-01-01T00:00:00Z","fingerprint":"c0ffee"}]}`,
	},
	{"GET", "/openapi.json", "operator", ""},
}

// collectResponses starts a node, and returns its responses to the commands and calls of the last
// release. The arguments server and cli are the programs that run the node and the commands. It
// also runs the release's Go client.
func collectResponses(t *testing.T, cli, server string) map[string]response {
	t.Helper()
	n := startNode(t, server, t.TempDir(), "in-process")
	n.writeFile("inventory.yaml", lastRelease.read(t, "tutorial.yaml"))
	answers := map[string]response{}
	for _, c := range commands {
		code, out := n.runCLI(cli, c[0], append(slices.Clone(c[1:]), "-o", "json")...)
		answers["tidegate "+strings.Join(c[1:], " ")] = response{code, jsonFieldTypes(t, out)}
		if c[1] == "signal" && c[2] == "send" {
			n.awaitChart(cli, c[slices.Index(c, "--target")+1])
		}
	}
	n.addIncidentResponses(cli, answers)
	n.addProbeResponses(cli, answers)
	for _, r := range requests {
		role, token := r[2], ""
		if role == "token" {
			role, token = "operator", webhookToken
		}
		code, out := n.callHTTPS(r[0], r[1], role, token, r[3])
		if r[1] == "/openapi.json" {
			out = nil // The document is generated from the .proto files, which buf breaking checks.
		}
		answers[r[0]+" "+r[1]+" as "+r[2]] = response{code, jsonFieldTypes(t, out)}
	}
	code, out := n.runCLI(releasePrograms(t).Client, "detector", n.api, filepath.Join(n.dir, "data", "pki"))
	answers["a detector and a watcher"] = response{code, []string{string(out)}}
	answers["metrics"] = n.metrics()
	return answers
}

// addIncidentResponses adds the responses to the commands and calls about incidents and detection.
func (n *node) addIncidentResponses(cli string, answers map[string]response) {
	n.t.Helper()
	n.writeFile("lab-b.yaml", []byte("{kind: Customer, id: lab-b, name: Lab B, official: [198.18.2.0/24]}"))
	n.mustRunCLI(cli, "admin", "apply -f lab-b.yaml")
	n.mustRunCLI(cli, "detector", "signal send --attack dns-3 --target 198.18.2.10 --vector dns_amplification --bps 4e9")
	n.awaitChart(cli, "198.18.2.10")
	id := readJSON[struct{ Incident struct{ ID string } }](n, cli, "attack show 198.18.2.10").Incident.ID
	for _, command := range []string{
		"attack show INCIDENT",
		"attack list --all --since 1h --customer lab-b",
		"attack evidence INCIDENT",
		"report --since 1h --overview --customer lab-b --format json",
		"attack mark INCIDENT --reason survey",
		"attack mark INCIDENT --undo --reason mistake",
		"customer traffic",
		"detector trial",
		"detector observe uni-a --reason trial",
		"detector live uni-a --yes --reason done",
		"mitigation exception add --target 198.18.2.9 --source 192.0.2.0/28 --max-rate 1Gbps --end 6h --reason transfer",
	} {
		code, out := n.runCLI(cli, "admin", strings.Fields(strings.ReplaceAll(command, "INCIDENT", id)+" -o json")...)
		answers["tidegate "+command] = response{code, jsonFieldTypes(n.t, out)}
	}
	for _, r := range [][3]string{
		{"GET", "/v1/incidents?customer=lab-b"},
		{"GET", "/v1/incidents/INCIDENT?with_sources=true"},
		{"POST", "/v1/incidents/INCIDENT:mark", `{"not_an_attack":true,"reason":"survey"}`},
		{"GET", "/v1/detection/trial"},
		{"GET", "/v1/lines"},
		{"GET", "/v1/load?customer=lab-b"},
		{"GET", "/v1/qualifications/edge1"},
	} {
		code, out := n.callHTTPS(r[0], strings.ReplaceAll(r[1], "INCIDENT", id), "admin", "", r[2])
		answers[r[0]+" "+r[1]] = response{code, jsonFieldTypes(n.t, out)}
	}
}

// addProbeResponses adds the responses about the probes of a customer.
func (n *node) addProbeResponses(cli string, answers map[string]response) {
	n.t.Helper()
	n.writeFile("lab-c.yaml", []byte("{kind: Customer, id: lab-c, official: [198.18.3.0/24], probe: 198.18.3.1}"))
	n.mustRunCLI(cli, "admin", "apply -f lab-c.yaml")
	const show = "customer show lab-c -o json"
	answers["tidegate "+show] = response{0, jsonFieldTypes(n.t, n.mustRunCLI(cli, "operator", show))}
	code, out := n.callHTTPS("POST", "/v1/probes:poll", "detector", "", `{"customers":["lab-c"]}`)
	answers["POST /v1/probes:poll"] = response{code, jsonFieldTypes(n.t, out)}
}

// awaitChart waits until the node has recorded the first point of an attack's traffic.
func (n *node) awaitChart(cli, target string) {
	n.t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; pollDelay(n.t) {
		_, out := n.runCLI(cli, "operator", "attack", "show", target, "-o", "json")
		if bytes.Contains(out, []byte(`"arrives"`)) {
			return
		}
		if time.Now().After(deadline) {
			n.t.Fatalf("attack show %s has no chart point after the timeout, want one: %s", target, out)
		}
	}
}

// metrics returns the names of the node's metrics, each with the names of its labels.
func (n *node) metrics() response {
	n.t.Helper()
	r, err := http.Get("http://" + n.http + "/metrics")
	if err != nil {
		n.t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	a := response{Code: r.StatusCode}
	for _, m := range regexp.MustCompile(`(?m)^(\w+)(\{.*\})? `).FindAllStringSubmatch(string(text), -1) {
		name := m[1]
		for _, label := range regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`).FindAllStringSubmatch(m[2], -1) {
			name += " " + label[1]
		}
		a.Fields = append(a.Fields, name)
	}
	slices.Sort(a.Fields)
	a.Fields = slices.Compact(a.Fields)
	return a
}

// TestOldClientsGetCompatibleResponses checks that the commands, HTTPS calls and Go client of the
// last release get the same exit codes, statuses and fields from the current server as from their
// own. Every metric must keep its labels. Additions are allowed. The old command lines must also
// work with the current CLI.
func TestOldClientsGetCompatibleResponses(t *testing.T) {
	now := currentBinary(t)
	old := releasePrograms(t).Tidegate
	want := collectResponses(t, old, old)
	check := func(t *testing.T, cli string) {
		t.Helper()
		differences := compareResponses(want, collectResponses(t, cli, now))
		for attempt := 1; attempt < maxComparisons && len(differences) > 0; attempt++ {
			again := compareResponses(collectResponses(t, old, old), collectResponses(t, cli, now))
			maps.DeleteFunc(differences, func(request, _ string) bool { return again[request] == "" })
		}
		for request, diff := range differences {
			t.Errorf("%s: response (-want from the old server +got):\n%s", request, diff)
		}
	}
	t.Run("old CLI", func(t *testing.T) { check(t, old) })
	t.Run("present CLI", func(t *testing.T) { check(t, now) })
}

// dependsOnRouterTiming reports whether a field is set only after the node has noticed that the
// router does not answer. A response can come before or after that moment.
func dependsOnRouterTiming(field string) bool {
	return field == ".peers[].last_error: string" || strings.HasSuffix(field, ".undelivered_until: string")
}

// maxComparisons is the number of runs in which a response must differ to count as incompatible.
// Some fields of an incident appear only after the node's next tick, so either server can omit them
// in one run. A field that was removed is missing in every run.
const maxComparisons = 3

// compareResponses returns the difference for each request whose response is incompatible.
func compareResponses(want, got map[string]response) map[string]string {
	differences := map[string]string{}
	for what, w := range want {
		w.Fields = slices.DeleteFunc(slices.Clone(w.Fields), dependsOnRouterTiming)
		// An incident has a rate for ten seconds after a report. On a busy machine, only the first
		// command after the report is sure to run in that time.
		if what != "tidegate attack show INCIDENT" {
			rates := []string{".incident.bits_per_second: float64", ".incidents[].bits_per_second: float64"}
			w.Fields = slices.DeleteFunc(w.Fields, func(f string) bool { return slices.Contains(rates, f) })
		}
		g := got[what]
		g.Fields = slices.DeleteFunc(g.Fields, func(f string) bool { return !slices.Contains(w.Fields, f) })
		if diff := cmp.Diff(w, g); diff != "" {
			differences[what] = diff
		}
	}
	return differences
}
