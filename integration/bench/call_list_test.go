package bench_test

import (
	"encoding/json"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/api/webui"
	"github.com/tidegate/tidegate/internal/cli/client"
)

// An entry point is a command, a REST route or a web page. Its name is one of these kinds, a space,
// and the command's words or the path's pattern.
const (
	kindCommand = "tidegate"
	kindGet     = "GET"
	kindPost    = "POST"
	kindPage    = "page"
)

// call is one way to use an entry point. Its texts may contain the placeholders that
// installation.expand replaces.
type call struct {
	// args holds the arguments of a command, or the query of a URL.
	args string
	// id replaces the wildcards in the pattern of a path.
	id   string
	body string
	// bulk is true if the result is not one screen, but grows with the installation. Such a call has
	// no target.
	bulk bool
	// exitCode is a code other than 0 with which the command may report its findings.
	exitCode int
}

// calls lists how each entry point is timed. A GET route or a page that is not listed is requested
// without arguments.
var calls = map[string][]call{
	"tidegate version": {{}},

	"tidegate apply":                     {{args: "-f {renamed}"}, {args: "-f {inventory}", bulk: true}},
	"tidegate approval list":             {{}},
	"tidegate approval show":             {{args: "{approval}"}},
	"tidegate attack evidence":           {{args: "{past}"}},
	"tidegate attack list":               {{}, {args: "--since 24h"}, {args: "--since 365d --customer {customer}"}},
	"tidegate attack mark":               {{args: "{past} --reason test"}},
	"tidegate attack show":               {{args: "{target}"}, {args: "{past}"}},
	"tidegate audit export":              {{bulk: true}},
	"tidegate audit list":                {{}, {args: "--object {customer}"}},
	"tidegate audit verify":              {{bulk: true}},
	"tidegate cluster backup":            {{args: "-", bulk: true}},
	"tidegate cluster profile":           {{args: "{dir}/{fresh}", bulk: true}},
	"tidegate cluster status":            {{}},
	"tidegate customer list":             {{bulk: true}, {args: "{customer}"}},
	"tidegate customer lookup":           {{args: "{target}"}},
	"tidegate customer preview-mail":     {{args: "{customer} --config {mail-config}"}},
	"tidegate customer show":             {{args: "{customer}"}},
	"tidegate customer traffic":          {{}, {args: "{customer}"}},
	"tidegate desk":                      {{}},
	"tidegate detector list":             {{}},
	"tidegate detector status":           {{}},
	"tidegate detector trial":            {{bulk: true}, {args: "--limit 50"}, {args: "{customer}"}},
	"tidegate document get":              {{args: "Customer/{customer}"}},
	"tidegate document list":             {{bulk: true}, {args: "--kind Policy"}},
	"tidegate drill list":                {{}},
	"tidegate links filter":              {{args: "links-0 --format junos"}},
	"tidegate links list":                {{bulk: true}, {args: "--customer {customer}"}},
	"tidegate links notify":              {{}},
	"tidegate links show":                {{args: "{link}"}},
	"tidegate links status":              {{}},
	"tidegate mitigation change":         {{args: "{spare} --rate 10Mbps --reason test --yes"}},
	"tidegate mitigation exception list": {{}},
	"tidegate mitigation extend":         {{args: "{spare} --by 10m --reason test"}},
	"tidegate mitigation list":           {{}},
	"tidegate mitigation preview":        {{args: "--target {fresh} --vector udp_flood"}},
	"tidegate mitigation show":           {{args: "{mitigation}"}},
	"tidegate mitigation start":          {{args: "--target {fresh} --vector udp_flood --reason test --yes"}},
	"tidegate mitigation suggest":        {{args: "{target}"}},
	"tidegate mitigation withdraw":       {{args: "{spare} --reason test"}},
	"tidegate peers":                     {{}},
	"tidegate pki status":                {{}},
	"tidegate plan":                      {{args: "-f {renamed}"}, {args: "-f {inventory}", bulk: true}},
	"tidegate policy defaults":           {{}},
	"tidegate policy list":               {{}},
	"tidegate policy show":               {{args: "floods"}},
	"tidegate policy variables":          {{}},
	"tidegate report": {
		{args: "{past}"},
		{args: "--since 365d --customer {customer}"},
		{args: "--since 24h --overview"},
		{args: "--since 30d --overview", bulk: true},
		{args: "--since 24h", bulk: true},
	},
	"tidegate router counters":   {{}},
	"tidegate router setup":      {{args: "edge1 --format bird --node n1=192.0.2.1"}},
	"tidegate router status":     {{}},
	"tidegate rules":             {{bulk: true}, {args: "--customer {customer}"}},
	"tidegate rules render":      {{args: "--format bird", bulk: true}},
	"tidegate scrubber list":     {{}},
	"tidegate signal end":        {{args: "--attack {spare-attack} --seq 2 {as-detector}"}},
	"tidegate signal fastnetmon": {{args: "--state-dir {dir} {fresh} incoming 100000 ban {as-detector}"}},
	"tidegate signal preview":    {{args: "--attack {fresh} --target {fresh} --vector udp_flood --bps 1G"}},
	"tidegate signal send":       {{args: "--attack {fresh} --target {fresh} --vector udp_flood --bps 1G {as-detector}"}},
	"tidegate signal vectors":    {{}},
	"tidegate speaker status":    {{args: "--config {config}"}},
	"tidegate status":            {{exitCode: client.ExitUrgent}},
	"tidegate token list":        {{}},
	"tidegate upstream list":     {{}},
	"tidegate upstream load":     {{args: "transit 1Gbps"}},
	"tidegate upstream request":  {{args: "transit"}},
	"tidegate upstream show":     {{args: "transit"}},

	"GET /v1/approvals/{id}":                  {{id: "{approval}", args: "with_impact=true"}},
	"GET /v1/attack":                          {{args: "target={target}"}, {args: "mitigation={mitigation}"}},
	"GET /v1/audit:verify":                    {{bulk: true}},
	"GET /v1/cluster:backup":                  {{bulk: true}},
	"GET /v1/cluster:profile":                 {{bulk: true}},
	"GET /v1/detection/trial":                 {{args: "limit=50"}},
	"GET /v1/documents":                       {{args: "page_size=50"}, {bulk: true}},
	"GET /v1/documents/{ref.kind}/{ref.name}": {{id: "Customer/{customer}"}},
	"GET /v1/incidents":                       {{}, {args: "customer={customer}"}, {args: "target={target}"}},
	"GET /v1/incidents/{id}":                  {{id: "{past}", args: "with_sources=true"}, {id: "{incident}"}},
	"GET /v1/link":                            {{args: "link={link}"}},
	"GET /v1/load":                            {{args: "customer={customer}"}},
	"GET /v1/lookup":                          {{args: "address={target}"}},
	"GET /v1/mitigations/{id}":                {{id: "{mitigation}"}},
	"GET /v1/mitigations:suggest":             {{args: "targets={target}"}},
	"GET /v1/qualifications/{router}":         {{id: "edge1"}},
	"GET /v1/signals/targets":                 {{bulk: true}},
	"GET /v1/transit":                         {{args: "upstream=transit"}},

	"POST /v1/mitigations":               {{body: startBody}},
	"POST /v1/mitigations/{id}:extend":   {{id: "{spare}", body: `{"request_id": "{fresh}", "by": "600s", "reason": "test"}`}},
	"POST /v1/mitigations/{id}:withdraw": {{id: "{spare}", body: `{"request_id": "{fresh}", "reason": "test"}`}},
	"POST /v1/mitigations:preview":       {{body: `{"with_impact": true, "start": ` + startBody + `}`}},
	"POST /v1/signals":                   {{body: `{"signals": [` + signalBody + `]}`}},
	"POST /v1/signals:preview":           {{body: `{"signal": ` + signalBody + `}`}},

	"page /attack":                       {{args: "target={target}"}},
	"page /attacks/{id}":                 {{id: "{mitigation}"}},
	"page /attacks/{id}/change":          {{id: "{mitigation}"}},
	"page /attacks/{id}/report":          {{id: "{mitigation}"}},
	"page /attacks/{id}/story":           {{id: "{mitigation}"}},
	"page /circuits/{id}":                {{id: "{circuit}"}},
	"page /customers":                    {{}, {args: "q=Customer+1"}},
	"page /customers/{id}":               {{id: "{customer}"}},
	"page /incidents":                    {{}, {args: "customer={customer}"}},
	"page /incidents/{id}":               {{id: "{incident}"}, {id: "{past}"}},
	"page /incidents/{id}/evidence.csv":  {{id: "{past}"}},
	"page /incidents/{id}/evidence.json": {{id: "{past}"}},
	"page /incidents/{id}/report":        {{id: "{past}"}},
	"page /links/{link}":                 {{id: "{escaped-link}"}},
	"page /report":                       {{args: "days=1&as=overview"}, {args: "days=365&customer={customer}"}, {args: "days=30&as=overview", bulk: true}},
	"page /suggest":                      {{args: "target={target}"}},
	"page /upstreams/{id}/request":       {{id: "transit"}},
	"page /upstreams/{id}/requests":      {{id: "transit"}},
}

const (
	startBody  = `{"request_id": "{fresh}", "targets": ["{fresh}"], "match": "proto udp sport 123", "action": {"discard": true}, "reason": "test"}`
	signalBody = `{"attack_id": "{fresh}", "seq": 1, "kind": "SIGNAL_KIND_START", "vector": "udp_flood", "targets": ["{fresh}"], "confidence": 0.9}`
)

// untimed lists the entry points that are not timed, by reason. A command stands for its
// subcommands too, unless they are in the map calls.
var untimed = map[string][]string{
	"runs until it is stopped": {"tidegate serve", "tidegate flows", "tidegate speaker run", "tidegate router receiver", "GET /v1/mitigations:watch"},
	"needs a lab, a router or the results of a drill": {
		"tidegate demo", "tidegate lab", "tidegate drill check", "tidegate drill report", "tidegate drill run", "tidegate router enforce",
		"tidegate router qualify", "tidegate router record", "page /drills/{name}",
	},
	"works on the user's files, without the cluster's data": {
		"tidegate init", "tidegate check", "tidegate import", "tidegate policy test", "tidegate pki init", "tidegate pki issue", "tidegate pki list",
		"tidegate pki renew", "tidegate cluster restore", "tidegate cluster recover",
	},
	"is a rare write": {
		"tidegate approval approve", "tidegate approval reject", "tidegate cluster finalize", "tidegate cluster freeze", "tidegate cluster join",
		"tidegate cluster remove", "tidegate cluster test-alert", "tidegate cluster transfer", "tidegate cluster unfreeze",
		"tidegate customer adopt-capacity", "tidegate desk revoke", "tidegate detector forget", "tidegate detector live", "tidegate detector observe",
		"tidegate detector quarantine", "tidegate detector release", "tidegate document delete", "tidegate drill start", "tidegate links plan",
		"tidegate mitigation exception add", "tidegate mitigation exception remove", "tidegate mitigation withdraw-all", "tidegate pki revoke",
		"tidegate rules release", "tidegate speaker resume", "tidegate speaker unquarantine", "tidegate speaker withdraw-all", "tidegate token create",
		"tidegate token revoke",

		"POST /v1/alerts:test", "POST /v1/approvals/{id}:approve", "POST /v1/approvals/{id}:break_glass", "POST /v1/approvals/{id}:reject",
		"POST /v1/certificates:revoke", "POST /v1/cluster/members", "POST /v1/cluster/members/{name}:remove", "POST /v1/cluster:finalize",
		"POST /v1/cluster:freeze", "POST /v1/cluster:transfer", "POST /v1/cluster:unfreeze", "POST /v1/desk:revoke", "POST /v1/detection/mode",
		"POST /v1/detection:forget", "POST /v1/detectors/{detector}:quarantine", "POST /v1/detectors/{detector}:release", "POST /v1/exceptions",
		"POST /v1/exceptions/{id}:remove", "POST /v1/links:filter", "POST /v1/links:notify", "POST /v1/links:plan", "POST /v1/mitigations:withdraw_all",
		"POST /v1/qualifications/{router}:finish", "POST /v1/qualifications/{router}:test", "POST /v1/rules/{router}:release", "POST /v1/tokens",
		"POST /v1/tokens/{name}:revoke", "POST /v1/transit/requests",
	},
	"is timed through its command": {
		"POST /v1/desk:link", "POST /v1/documents:apply", "POST /v1/documents:apply_parts", "POST /v1/documents:plan", "POST /v1/documents:plan_parts",
		"POST /v1/incidents/{id}:mark", "POST /v1/mitigations/{id}:change", "POST /v1/upstreams/{upstream}:load",
	},
	"is called by collectors and routers": {"POST /v1/detection:report", "POST /v1/evidence", "POST /v1/probes:poll", "POST /v1/signals:stream"},
}

// listedCommand matches a command in the output of "tidegate help all". Continued descriptions are
// indented further. A name that fills its column is followed by only one space.
var listedCommand = regexp.MustCompile(`(?m)^  ([a-z].{27}\S*)`)

// entryPoints returns the names of all commands, REST routes and pages, from the product's own
// tables. It includes the commands that only group others.
func entryPoints(tb testing.TB, binary string) []string {
	tb.Helper()
	help, err := exec.CommandContext(tb.Context(), binary, "help", "all").Output()
	if err != nil {
		tb.Fatal(err)
	}
	var names []string
	for _, match := range listedCommand.FindAllSubmatch(help, -1) {
		names = append(names, kindCommand+" "+strings.TrimSpace(string(match[1])))
	}
	var document struct {
		Paths map[string]map[string]any `json:"paths"`
	}
	if err := json.Unmarshal(rest.OpenAPI, &document); err != nil {
		tb.Fatal(err)
	}
	for path, methods := range document.Paths {
		for method := range methods {
			names = append(names, strings.ToUpper(method)+" "+path)
		}
	}
	for _, path := range webui.Paths() {
		names = append(names, kindPage+" "+path)
	}
	slices.Sort(names)
	return names
}

// callsOf returns the calls with which an entry point is timed, and whether it is known at all.
func callsOf(name string, all []string) (_ []call, known bool) {
	if listed, ok := calls[name]; ok {
		return listed, true
	}
	for _, names := range untimed {
		if slices.ContainsFunc(names, func(other string) bool { return name == other || strings.HasPrefix(name, other+" ") }) {
			return nil, true
		}
	}
	if kind, path, _ := strings.Cut(name, " "); kind == kindGet || kind == kindPage {
		return []call{{}}, !wildcards.MatchString(path)
	}
	isGroup := slices.ContainsFunc(all, func(other string) bool { return strings.HasPrefix(other, name+" ") })
	return nil, isGroup
}

// wildcards matches the part of a path's pattern that call.id replaces.
var wildcards = regexp.MustCompile(`\{[^$]+\}`)

// TestEveryEntryPointIsTimedOrExcused checks that BenchmarkCalls knows every command, REST route and
// page, and that it lists none that does not exist.
func TestEveryEntryPointIsTimedOrExcused(t *testing.T) {
	all := entryPoints(t, binary(t))
	for _, name := range all {
		if _, known := callsOf(name, all); !known {
			t.Errorf("%q is in neither calls nor untimed", name)
		}
	}
	listed := slices.Collect(maps.Keys(calls))
	for _, names := range untimed {
		listed = append(listed, names...)
	}
	for _, name := range listed {
		if !slices.Contains(all, name) {
			t.Errorf("%q is listed, but does not exist", name)
		}
	}
}
