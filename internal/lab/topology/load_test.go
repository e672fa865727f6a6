package topology

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// shippedTopology is the path of the lab topology that the drills use.
const shippedTopology = "../../../internal/lab/network/tidegate.clab.yml"

// TestShippedTopologyHasItsNodesAndBindSources checks that the topology file of the drills loads
// with the expected nodes and management addresses, and that the files which it bind-mounts exist.
func TestShippedTopologyHasItsNodesAndBindSources(t *testing.T) {
	lab, err := Load(shippedTopology)
	if err != nil {
		t.Fatal(err)
	}
	at := map[string]string{}
	for _, n := range lab.Nodes {
		at[n.Name] = n.Management.String()
	}
	want := map[string]string{
		"n1": "10.250.0.1", "n2": "10.250.0.2", "n3": "10.250.0.3", "edge1": "10.250.0.11", "edge2": "10.250.0.12", "witness": "10.250.0.13",
		"detector": "10.250.0.20", "upstream": "10.250.0.30", "attacker": "10.250.0.31", "visitor": "10.250.0.32",
		"customer1": "10.250.0.41", "customer2": "10.250.0.42", "office": "10.250.0.43", "scrubber": "10.250.0.50", "centre": "10.250.0.51",
	}
	if diff := cmp.Diff(want, at); diff != "" {
		t.Errorf("management address by node (-want +got):\n%s", diff)
	}
	for _, n := range lab.Nodes {
		for _, b := range n.Binds {
			if strings.HasPrefix(b.Source, nodeDirVariable) {
				continue
			}
			if _, err := os.Stat(b.Source); err != nil {
				t.Errorf("node %s: Stat(bind source) = %v, want it to exist", n.Name, err)
			}
		}
	}
}

// TestLoadMergesDefaultsIntoTopologyNodes checks that a small topology file parses into the
// expected Topology, with the defaults merged into each node and relative bind sources resolved.
func TestLoadMergesDefaultsIntoTopologyNodes(t *testing.T) {
	const text = `name: small
mgmt: {network: x, ipv4-subnet: 10.0.0.0/24, ipv4-gw: 10.0.0.9}
topology:
  defaults: {kind: linux, image: x, entrypoint: /tidegate, env: {A: "1", B: "2"}, sysctls: {net.ipv4.ip_forward: 1}}
  nodes:
    a:
      mgmt-ipv4: 10.0.0.1
      cmd: serve --config "/lab/the file"
      exec: ["ip link show"]
      env: {A: "3"}
      binds: ["files/a:/lab/a:ro", "__clabNodeDir__/data:/lab/data", "/srv/x:/lab/x"]
      ports: ["127.0.0.1:8000:80", "[::1]:8001:81"]
    b: {mgmt-ipv4: 10.0.0.2}
  links:
    - endpoints: ["a:eth1", "b:eth7"]
`
	got, err := parse("x.yml", "/home/lab", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	forward := []Sysctl{{"net.ipv4.ip_forward", "1"}}
	want := &Topology{
		Name: "small", Dir: "/home/lab", Management: netip.MustParsePrefix("10.0.0.0/24"), Gateway: netip.MustParseAddr("10.0.0.9"),
		Nodes: []Spec{
			{
				Name: "a", Management: netip.MustParseAddr("10.0.0.1"), Entrypoint: []string{"/tidegate"}, Cmd: []string{"serve", "--config", "/lab/the file"},
				Exec: [][]string{{"ip", "link", "show"}}, Env: []string{"A=1", "B=2", "A=3"}, Sysctls: forward,
				Binds: []Bind{
					{"/home/lab/files/a", "/lab/a", true}, {"__clabNodeDir__/data", "/lab/data", false}, {"/srv/x", "/lab/x", false},
				},
				Ports: []Port{{netip.MustParseAddrPort("127.0.0.1:8000"), 80}, {netip.MustParseAddrPort("[::1]:8001"), 81}},
			},
			{
				Name: "b", Management: netip.MustParseAddr("10.0.0.2"), Entrypoint: []string{"/tidegate"}, Env: []string{"A=1", "B=2"}, Sysctls: forward,
			},
		},
		Links: []Link{{Endpoint{"a", "eth1"}, Endpoint{"b", "eth7"}}},
	}
	same := cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })
	addr := cmp.Comparer(func(a, b netip.Addr) bool { return a == b })
	port := cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })
	if diff := cmp.Diff(want, got, same, addr, port, cmpopts.IgnoreUnexported(Topology{})); diff != "" {
		t.Errorf("parsed topology (-want +got):\n%s", diff)
	}
}

// TestLoadExplainsInvalidTopology introduces one mistake at a time into the shipped file. The error
// must name the line, the key and the remedy.
func TestLoadExplainsInvalidTopology(t *testing.T) {
	data, err := os.ReadFile(shippedTopology)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Dir(shippedTopology)
	for _, tt := range []struct{ name, old, now, want string }{
		{"an unknown key", "restart-policy:", "restart-polcy:", `: topology.kinds.linux.restart-polcy: unknown key; did you mean "restart-policy"?`},
		{"an unknown key of a node", "      mgmt-ipv4: 10.250.0.43\n", "      mgmt-ipv4: 10.250.0.43\n      network-mode: host\n", ": topology.nodes.office.network-mode: unknown key; valid keys: "},
		{"another kind", "kind: linux", "kind: nokia_srlinux", `: topology.defaults.kind: "nokia_srlinux" cannot run here; the only kind is linux`},
		{"an unknown node", `"office:eth1"`, `"ofice:eth1"`, `: topology.links[8].endpoints[1]: there is no node "ofice"; the nodes are n1, n2, n3, edge1`},
		{"an interface twice", `"customer1:eth2"`, `"customer1:eth1"`, `: topology.links[8].endpoints[0]: customer1:eth1 already has a link`},
		{"the management interface", `"office:eth1"`, `"office:eth0"`, `: topology.links[8].endpoints[1]: eth0 is the management interface`},
		{"a link to itself", `"office:eth1"`, `"customer1:eth9"`, `: topology.links[8].endpoints: are both on customer1`},
		{"an address twice", "10.250.0.43", "10.250.0.42", `: topology.nodes.customer2.mgmt-ipv4: 10.250.0.42 is already used by office`},
		{"the gateway's address", "10.250.0.43", "10.250.0.254", `: topology.nodes.office.mgmt-ipv4: 10.250.0.254 is already used by the gateway`},
		{"an address elsewhere", "10.250.0.43", "10.251.0.43", `: topology.nodes.office.mgmt-ipv4: must be the node's address in 10.250.0.0/24`},
		{"a bind over the machine", ":/lab/witness.conf:ro", ":/etc/witness.conf:ro", `hides a part of /etc, which nodes in namespaces share`},
		{"a sysctl of the machine", "net.ipv4.ip_forward", "kernel.panic", `: topology.kinds.linux.sysctls.kernel.panic: cannot be set; the key must match`},
		{"a shell", "cmd: lab wait", "cmd: lab wait $X", `: topology.kinds.linux.cmd: "lab wait $X" is not a valid command line: '$' is not supported, because the command is not run by a shell`},
		{"a port", "127.0.0.1:17401:7400", "17401:7400", `: topology.nodes.n1.ports[0]: "17401:7400" is not ADDRESS:PORT:PORT`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			text := strings.Replace(string(data), tt.old, tt.now, 1)
			if text == string(data) {
				t.Fatalf("the topology file lacks %q, the text to replace", tt.old)
			}
			_, err := parse("x.clab.yml", dir, []byte(text))
			wrong, ok := errors.AsType[*strict.Error](err)
			if !ok {
				t.Fatalf("parse() error = %v, want a *strict.Error", err)
			}
			if !strings.Contains(wrong.Error(), tt.want) {
				t.Errorf("parse() error:\n%s\nwant it to contain:\n%s", wrong, tt.want)
			}
			for _, p := range wrong.Problems {
				if p.Line == 0 {
					t.Errorf("problem %s has Line = 0, want a line number", p)
				}
			}
		})
	}
}

// parse is like Load, but reads the topology from data.
func parse(file, dir string, data []byte) (*Topology, error) {
	t := &Topology{Dir: dir}
	if err := t.read(file, data); err != nil {
		return nil, err
	}
	return t, nil
}

// FuzzLoad checks that parsing a topology file does not panic on any input, and that the links of
// an accepted topology have usable interface names.
func FuzzLoad(f *testing.F) {
	data, err := os.ReadFile(shippedTopology)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte("name: x\nmgmt: {ipv4-subnet: 10.0.0.0/24}\ntopology: {nodes: {a: {cmd: 'a \"b'}}, links: [{endpoints: [a, a]}]}\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		lab, err := parse("x", "/", data)
		if err != nil {
			return
		}
		for _, l := range lab.Links { // accepted links must have usable interface names
			for _, e := range []Endpoint{l.A, l.B} {
				if e.Interface == "" || len(e.Interface) > 15 || strings.ContainsAny(e.Interface, " \n") {
					t.Errorf("accepted the interface name %q, want 1 to 15 bytes without spaces or newlines", e.Interface)
				}
			}
		}
	})
}

// TestDocumentedExampleTopologyParses checks that the example topology in docs/contributing/lab.md
// parses.
func TestDocumentedExampleTopologyParses(t *testing.T) {
	page, err := os.ReadFile("../../../docs/contributing/lab.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(page), "```yaml topology\n")
	text, _, closed := strings.Cut(rest, "```")
	if !found || !closed {
		t.Fatal("lab.md has no complete code block marked \"yaml topology\", want one")
	}
	if _, err := parse("lab.md", "/", []byte(text)); err != nil {
		t.Error(err)
	}
}

// TestShippedTopologyMatchesContainerlabSchema checks the shipped file against the relevant part of
// containerlab's schema: the types of values and the formats of ports and endpoints. The schema is
// schemas/clab.schema.json in srl-labs/containerlab, and core/types for newer keys.
func TestShippedTopologyMatchesContainerlabSchema(t *testing.T) {
	data, err := os.ReadFile(shippedTopology)
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Name string `yaml:"name"`
		Mgmt struct {
			Network string `yaml:"network"`
			Subnet  string `yaml:"ipv4-subnet"`
			Gateway string `yaml:"ipv4-gw"`
		} `yaml:"mgmt"`
		Topology struct {
			Defaults schemaNode            `yaml:"defaults"`
			Kinds    map[string]schemaNode `yaml:"kinds"`
			Nodes    map[string]schemaNode `yaml:"nodes"`
			Links    []struct {
				Endpoints []string `yaml:"endpoints"`
			} `yaml:"links"`
		} `yaml:"topology"`
	}
	if err := yaml.Load(data, &file, yaml.WithKnownFields()); err != nil {
		t.Fatal(err)
	}
	if d := file.Topology.Kinds["linux"]; file.Topology.Defaults.Kind != "linux" || d.Privileged == nil || *d.Privileged || d.Pull != "Never" || len(d.CapAdd) == 0 {
		t.Errorf("defaults: %+v; want kind linux, not privileged, with capabilities listed, and local images", d)
	}
	port := regexp.MustCompile(`^(\d{1,3}\.){3}\d{1,3}:\d{1,5}:\d{1,5}$`)
	for name, n := range file.Topology.Nodes {
		for _, p := range n.Ports {
			if !port.MatchString(p) {
				t.Errorf("node %s has port %q, want ADDRESS:PORT:PORT", name, p)
			}
		}
	}
	for _, l := range file.Topology.Links {
		for _, e := range l.Endpoints {
			if !regexp.MustCompile(`^\S+:\S+$`).MatchString(e) {
				t.Errorf("got endpoint %q, want NODE:INTERFACE", e)
			}
		}
	}
}

// schemaNode has the node keys that the shipped file uses, with their types from the schema.
type schemaNode struct {
	Kind       string            `yaml:"kind"`
	Image      string            `yaml:"image"`
	Pull       string            `yaml:"image-pull-policy"`
	Restart    string            `yaml:"restart-policy"`
	Privileged *bool             `yaml:"privileged"`
	CapAdd     []string          `yaml:"cap-add"`
	Entrypoint string            `yaml:"entrypoint"`
	Cmd        string            `yaml:"cmd"`
	Exec       []string          `yaml:"exec"`
	Binds      []string          `yaml:"binds"`
	Ports      []string          `yaml:"ports"`
	Env        map[string]string `yaml:"env"`
	Labels     map[string]string `yaml:"labels"`
	Sysctls    map[string]string `yaml:"sysctls"`
	Management string            `yaml:"mgmt-ipv4"`
}
