package newnode

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/internal/node"
)

// selfAddress is a loopback address on which no other test listens.
const selfAddress = "127.99.0.1"

func newSpec(t *testing.T) *ClusterSpec {
	t.Helper()
	return &ClusterSpec{Dir: t.TempDir(), Cluster: node.DefaultCluster, Port: DefaultPort, Person: "alice"}
}

// TestPromptForAnswersFillsClusterSpec checks the ClusterSpec that results from the answers typed
// at the prompts. An invalid answer must be explained, and the question repeated.
func TestPromptForAnswersFillsClusterSpec(t *testing.T) {
	address := func(s string) netip.Addr { return netip.MustParseAddr(s) }
	// Each line of typed answers one prompt: the name, the AS number, the address, further
	// machines, the exporters and, if there are any, observe mode. An empty line accepts the
	// default. The output must contain each text in says.
	for _, tt := range []struct {
		name, typed string
		want        ClusterSpec
		says        []string
		fails       bool
	}{
		{name: "one node", typed: "edge\nAS65010\n" + selfAddress + "\n\n\n", want: ClusterSpec{ASN: 65010, Self: Node{"edge", address(selfAddress)}}},
		{name: "the answer none", typed: "n1\n65001\n" + selfAddress + "\nNone\nnone\n", want: ClusterSpec{ASN: 65001, Self: Node{"n1", address(selfAddress)}}, says: []string{"more machines [none]: "}},
		{name: "only Return", typed: "\n\n" + selfAddress + "\n\n\n", want: ClusterSpec{ASN: 65001, Self: Node{"n1", address(selfAddress)}}},
		{
			name: "three nodes", typed: "\n\n" + selfAddress + "\n127.99.0.2; fra=127.99.0.3\n\n",
			want: ClusterSpec{ASN: 65001, Self: Node{"n1", address(selfAddress)}, Others: []Node{{"n2", address("127.99.0.2")}, {"fra", address("127.99.0.3")}}},
		},
		{
			name: "invalid answers", typed: "a b\nn1\n0\nmine\n65001\nhere\n192.0.2.77\n" + selfAddress + "\nn1=127.99.0.2\n" + selfAddress + "\n192.0.2.2\n127.99.0.2\n\n",
			want: ClusterSpec{ASN: 65001, Self: Node{"n1", address(selfAddress)}, Others: []Node{{"n2", address("127.99.0.2")}}},
			says: []string{
				`character ' ' at position 2`, "AS 0 is reserved", `"mine"`, `"here" is not the IP address of a machine`,
				"192.0.2.77 is not an address of this machine, which has 127.0.0.1", "the name n1 is in use", selfAddress + " is the address of n1",
				"they cannot reach each other",
			},
		},
		{
			name: "exporters", typed: "\n\n" + selfAddress + "\n\n192.0.2.9 0.0.0.0/0\n192.0.2.11\n\n", says: []string{"would accept forged flows"},
			want: ClusterSpec{ASN: 65001, Self: Node{"n1", address(selfAddress)}, Exporters: []netip.Prefix{netip.MustParsePrefix("192.0.2.11/32")}, Observe: true},
		},
		{name: "the input ends early", typed: "n1\n", want: ClusterSpec{Self: Node{Name: "n1"}}, says: []string{"AS number [65001]: \n"}, fails: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newSpec(t)
			var out strings.Builder
			if err := PromptForAnswers(t.Context(), strings.NewReader(tt.typed), &out, p.Questions(nil)); (err != nil) != tt.fails {
				t.Errorf("PromptForAnswers() = %v, want error: %t", err, tt.fails)
			}
			tt.want.Dir, tt.want.Cluster, tt.want.Port, tt.want.Person = p.Dir, p.Cluster, p.Port, p.Person
			if diff := cmp.Diff(tt.want, *p, cmpopts.IgnoreUnexported(ClusterSpec{}), cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
				t.Errorf("ClusterSpec (-want +got):\n%s", diff)
			}
			for _, want := range tt.says {
				if !strings.Contains(out.String(), want) {
					t.Errorf("output does not contain %q:\n%s", want, &out)
				}
			}
		})
	}
}

// TestCreateClusterWritesValidNodes checks that CreateCluster writes three nodes that pass
// node.Check and have distinct router IDs. Only the owner may read their keys and config files.
func TestCreateClusterWritesValidNodes(t *testing.T) {
	p := newSpec(t)
	p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
	p.Others = []Node{{"n2", netip.MustParseAddr("127.99.0.2")}, {"n3", netip.MustParseAddr("127.99.0.3")}}
	if err := p.CreateCluster(); err != nil {
		t.Fatal(err)
	}
	ids := map[netip.Addr]bool{}
	for _, dir := range []string{"", "n2", "n3"} {
		cfg, err := node.ReadConfig(filepath.Join(p.Dir, dir, FileName))
		if err != nil {
			t.Fatal(err)
		}
		ids[cfg.BGP.RouterID] = true
		if len(cfg.Cluster.Members) != 3 || cfg.Cluster.Join || cfg.Cluster.PeersFile == "" {
			t.Errorf("%s has the cluster section %+v, want 3 members, a peers file and no join", cfg.Node, cfg.Cluster)
		}
		for _, f := range node.Check(cfg, time.Now()) {
			if f.Grade != node.Good {
				t.Errorf("Check(%s) returned %v, want only good findings", cfg.Node, f)
			}
		}
	}
	if len(ids) != 3 {
		t.Errorf("router IDs = %v, want 3 distinct IDs", ids)
	}
	for _, file := range []string{"node.yaml", "tls/key.pem", "admin/key.pem", "pki/ca-key.pem", "n2/tls/key.pem", "n2/node.yaml"} {
		if info, err := os.Stat(filepath.Join(p.Dir, file)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("Stat(%s) = %v, %v; want mode 0600", file, info, err)
		}
	}
}

// TestAddNodes checks that AddNodes writes a config file for a node that joins an existing one, and
// that a new member with a conflicting or unreachable address or name is rejected. If the existing
// node has no cluster section, AddNodes must return the settings to add to it.
func TestAddNodes(t *testing.T) {
	for _, tt := range []struct {
		name, member string
		file         string // if set, replaces the existing node's config file
		lacks        bool
		says         string // substring of the expected error
	}{
		{name: "one more", member: "127.99.0.2"},
		{name: "an address in use", member: selfAddress, says: "is the address of n1"},
		{name: "a name in use", member: "n1=127.99.0.2", says: "the name n1 is in use"},
		{name: "a node out of reach", member: "192.0.2.2", says: "they cannot reach each other"},
		{name: "a node without a cluster section", member: "127.99.0.2", file: "node: n1\ndata_dir: data\ntls: {ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}\nbgp: {asn: 65001, router_id: 192.0.2.1}\n", lacks: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newSpec(t)
			p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
			if err := p.CreateCluster(); err != nil {
				t.Fatal(err)
			}
			if tt.file != "" {
				if err := os.WriteFile(p.ConfigFile(), []byte(tt.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			cfg, err := node.ReadConfig(p.ConfigFile())
			if err != nil {
				t.Fatal(err)
			}
			again := &ClusterSpec{Dir: p.Dir}
			answers := map[string]string{"member": tt.member}
			if tt.lacks {
				answers["address"] = selfAddress
			}
			for _, q := range again.Questions(&cfg) {
				if answer := answers[q.Flag]; answer != "" && err == nil {
					err = q.Set(answer)
				}
			}
			var lacks RequiredConfig
			if err == nil {
				lacks, err = again.AddNodes(&cfg)
			}
			if tt.says != "" {
				if err == nil || !strings.Contains(err.Error(), tt.says) {
					t.Errorf("adding nodes: error = %v, want one containing %q", err, tt.says)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if (lacks.Text != "") != tt.lacks || lacks.AffectsSpeaker {
				t.Errorf("AddNodes() = settings %q, AffectsSpeaker %t; want settings: %t, AffectsSpeaker false", lacks.Text, lacks.AffectsSpeaker, tt.lacks)
			}
			if lacks.Text != "" {
				if _, err := node.ParseConfig(p.ConfigFile(), p.Dir, []byte("node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\n"+lacks.Text)); err != nil {
					t.Error(err)
				}
			}
			joining, err := node.ReadConfig(filepath.Join(p.Dir, "n2", FileName))
			if err != nil || joining.Cluster.Join || len(joining.Cluster.Members) != 2 || joining.BGP.ASN != 65001 {
				t.Errorf("config of n2 = %+v, %v; want no join, because n1 never ran, both members and AS 65001", joining, err)
			}
		})
	}
}

// TestInitDetectsFilesOfEarlierRun checks that a node is rejected if it conflicts with the files
// that an earlier run left in the directory.
func TestInitDetectsFilesOfEarlierRun(t *testing.T) {
	for _, tt := range []struct {
		name   string
		gone   bool   // remove the first node's config file
		self   string // name of the local node in the second run
		member string // answer to the question about further nodes
		says   string
	}{
		{"another name for the same member", false, "n1", "other=127.99.0.2", "127.99.0.2 is the address of n2, whose files are in "},
		{"a new first node", true, "n1", "127.99.0.2", "the name n2 is in use: its directory "},
		{"a first node with another name", true, "first", "", `names member/n1, but this node is "first"; move "`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			// The first run creates n1 and adds n2 at 127.99.0.2.
			p := newSpec(t)
			p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
			if err := p.CreateCluster(); err != nil {
				t.Fatal(err)
			}
			cfg, err := node.ReadConfig(p.ConfigFile())
			if err != nil {
				t.Fatal(err)
			}
			there := &cfg
			p.Others = []Node{{"n2", netip.MustParseAddr("127.99.0.2")}}
			if _, err := p.AddNodes(there); err != nil {
				t.Fatal(err)
			}
			if tt.gone {
				if err := os.Remove(p.ConfigFile()); err != nil {
					t.Fatal(err)
				}
				there = nil
			}
			// The second run adds that address again or, under another name, creates a cluster.
			again := newSpec(t)
			again.Dir, again.ASN, again.Self = p.Dir, 65001, Node{tt.self, p.Self.Address}
			questions := again.Questions(there)
			if tt.self == "n1" {
				member := slices.IndexFunc(questions, func(q Question) bool { return q.Flag == "member" })
				err = questions[member].Set(tt.member)
			} else {
				err = again.CreateCluster()
			}
			if err == nil || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("second run: error = %v, want one containing %q", err, tt.says)
			}
		})
	}
}

// TestAddNodesMovesBGPOffLoopback adds a node to one that was created on a loopback address and now
// gets a routable address. It checks that the required settings move the BGP speaker to the new
// address too.
func TestAddNodesMovesBGPOffLoopback(t *testing.T) {
	p := newSpec(t)
	p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
	if err := p.CreateCluster(); err != nil {
		t.Fatal(err)
	}
	cfg, err := node.ReadConfig(p.ConfigFile())
	if err != nil {
		t.Fatal(err)
	}
	p.Self.Address, p.Others = netip.MustParseAddr("192.0.2.1"), []Node{{"n2", netip.MustParseAddr("192.0.2.2")}}
	lacks, err := p.AddNodes(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	now, err := node.ParseConfig(p.ConfigFile(), p.Dir, []byte("node: n1\ndata_dir: data\n"+lacks.Text))
	if err != nil || !lacks.AffectsSpeaker || now.BGP.LocalAddress != p.Self.Address {
		t.Errorf("BGP local address = %s (error %v), AffectsSpeaker = %t; want %s and true", now.BGP.LocalAddress, err, lacks.AffectsSpeaker, p.Self.Address)
	}
}

// TestRouterIDsAreDistinctIPv4 checks that nodes with IPv6 addresses get non-zero BGP identifiers,
// which differ even if the addresses end in the same octets.
func TestRouterIDsAreDistinctIPv4(t *testing.T) {
	seen := map[netip.Addr]string{}
	for _, a := range []string{"192.0.2.1", "2001:db8:1::1", "2001:db8:2::1", "2001:db8:3::1"} {
		id := routerID(netip.MustParseAddr(a))
		if !id.Is4() || id.IsUnspecified() || seen[id] != "" {
			t.Errorf("routerID(%s) = %s (already used by %q), want an unused, non-zero IPv4 address", a, id, seen[id])
		}
		seen[id] = a
	}
}

// TestAddNodesReplacesFoundingMember checks that a new node can get the address or the name of a
// founding member, but only once the cluster exists and could have removed that member.
func TestAddNodesReplacesFoundingMember(t *testing.T) {
	for _, replacement := range []Node{{"n4", netip.MustParseAddr("127.99.0.3")}, {"n3", netip.MustParseAddr("127.99.0.4")}} {
		p := newSpec(t)
		p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
		p.Others = []Node{{"n2", netip.MustParseAddr("127.99.0.2")}, {"n3", netip.MustParseAddr("127.99.0.3")}}
		if err := p.CreateCluster(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(p.Dir, "n3")); err != nil {
			t.Fatal(err)
		}
		cfg, err := node.ReadConfig(p.ConfigFile())
		if err != nil {
			t.Fatal(err)
		}
		p.Others = []Node{replacement}
		if _, err := p.AddNodes(&cfg); err == nil {
			t.Fatalf("AddNodes(%v) succeeded before the founding, want an error", replacement)
		}
		if err := os.WriteFile(filepath.Join(p.Dir, node.PeersDir, "joined"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := p.AddNodes(&cfg); err != nil {
			t.Fatalf("AddNodes(%v) after the founding: %v", replacement, err)
		}
		added, err := node.ReadConfig(filepath.Join(p.Dir, replacement.Name, FileName))
		want := []node.Member{cfg.Cluster.Members[0], cfg.Cluster.Members[1], p.member(replacement)}
		if err != nil || !added.Cluster.Join || !slices.Equal(added.Cluster.Members, want) {
			t.Errorf("cluster section of %v = %+v, %v; want join and the members %v", replacement, added.Cluster, err, want)
		}
	}
}
