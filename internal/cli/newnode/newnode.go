// Package newnode makes what new nodes start with: a file and certificates for each of them, and a certificate for the person who runs
// them. It owns what `tidegate init` asks and writes. It overwrites nothing, and starts nothing.
package newnode

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/node"
)

// The directories of the packages, and the user that they make for the node.
const (
	SystemDir  = "/etc/tidegate"
	systemData = "/var/lib/tidegate"
	systemUser = "tidegate"
)

// FileName is the name of a node's file in its directory.
const FileName = "node.yaml"

// DefaultPort is that of the gRPC API. The others are counted from it.
const (
	DefaultPort = 7400
	httpPort    = 1
	deskPort    = 43
	raftPort    = 100
)

// Node is a new node.
type Node struct {
	Name    string
	Address netip.Addr // where routers, detectors and the other nodes reach it
}

// ClusterSpec says which nodes are wanted.
type ClusterSpec struct {
	Dir     string // absolute, of the node on this machine; the others get directories in it, to be carried to their machines
	Cluster string
	ASN     flowspec.ASN
	Port    uint16 // of the gRPC API; the next one is that of metrics, and the hundredth after it that of raft
	Self    Node   // the node on this machine
	Others  []Node
	Person  string // whose name the admin's certificate has

	Exporters  []netip.Prefix // routers that send flows; if there are any, each node gets a collector that detects attacks
	FlowsExtra []string       // further options of the collectors
	Observe    bool           // the collectors start in observe mode
	Probes     bool           // the nodes probe customers' links

	// PlainQueries says that the collector beside an existing node cannot use its certificate, and answers without authentication.
	PlainQueries bool
}

// File is the path of the file of the node on this machine.
func (p *ClusterSpec) File() string { return filepath.Join(p.Dir, FileName) }

// Admin is the --tls-dir of the person who runs the cluster.
func (p *ClusterSpec) Admin() string { return filepath.Join(p.Dir, "admin") }

// Authority is the directory of the authority that issues the certificates.
func (p *ClusterSpec) Authority() string { return filepath.Join(p.Dir, "pki") }

// tls is the directory of the certificate of the node on this machine.
func (p *ClusterSpec) tls() string { return filepath.Join(p.Dir, "tls") }

// API is host:port at which a node is called.
func (p *ClusterSpec) API(n Node) string { return p.at(n.Address, 0) }

// WebUI is host:port of a node's web UI, on the loopback interface of its machine.
func (p *ClusterSpec) WebUI(n Node) string { return p.at(localAddress(n), deskPort) }

// Make makes a new cluster. The file of the node on this machine comes last: what was interrupted can be repeated.
func (p *ClusterSpec) Make() error {
	if err := p.distinct(nil); err != nil {
		return err
	}
	members := []node.Member{p.member(p.Self)}
	for _, n := range p.Others {
		members = append(members, p.member(n))
	}
	text := p.text(p.Self, members, false)
	cfg, err := node.ParseConfig(p.File(), p.Dir, []byte(text))
	if err != nil {
		return fmt.Errorf("cannot make a node of this: %w", err)
	}
	own, err := ownerOf()
	if err != nil {
		return err
	}
	if err := own.mkdir(p.Dir); err != nil {
		return err
	}
	if err := fits(cfg); err != nil {
		return err
	}
	if err := pki.Provide(p.Authority(), p.Cluster,
		pki.Holder{Dir: p.tls(), Role: auth.Member, Name: p.Self.Name, Hosts: cfg.Hosts()},
		pki.Holder{Dir: p.Admin(), Role: auth.Admin, Name: p.Person},
	); err != nil {
		return err
	}
	for _, f := range node.Check(cfg, time.Now()) { // Provide leaves certificates of somebody else as they are
		if f.Grade == node.Bad {
			return fmt.Errorf("%s; move %q away", f.Text, p.tls())
		}
	}
	for _, n := range p.Others {
		if err := p.carried(own, p.Authority(), n, members, false); err != nil {
			return err
		}
	}
	if err := p.detection(own, p.Authority(), p.Dir, p.Self); err != nil {
		return err
	}
	return errors.Join(own.give(p.tls()), own.write(p.File(), text))
}

// Lack is what the file of a node must say first, so that others can reach it.
type Lack struct {
	Text    string // lines of YAML; empty: nothing
	Speaker bool   // some of it is for the speaker, which then has no session with a router yet
}

// Add makes nodes that join the one on this machine, whose file is cfg.
func (p *ClusterSpec) Add(cfg *node.Config) (lacks Lack, err error) {
	if err := p.distinct(cfg); err != nil {
		return Lack{}, err
	}
	authority := p.Authority()
	if cfg.TLS == (node.TLSFiles{}) {
		authority = cfg.OwnPKI().Authority
	}
	if _, err := pki.ReadCA(authority); err != nil {
		return Lack{}, fmt.Errorf("%w; have the authority that issued the certificate of %s issue those of the new nodes, and write their files manually", err, cfg.Node)
	}
	own, err := ownerOf()
	if err != nil {
		return Lack{}, err
	}
	if p.lone(cfg) {
		if lacks, err = p.opened(own, authority, *cfg); err != nil {
			return Lack{}, err
		}
	}
	for _, n := range p.Others {
		if err := p.carried(own, authority, n, []node.Member{p.member(n)}, true); err != nil {
			return Lack{}, err
		}
	}
	return lacks, nil
}

// lone reports whether the node of cfg has another address than the plan, or no cluster section.
func (p *ClusterSpec) lone(cfg *node.Config) bool {
	return p.Self.Address.IsValid() && !slices.ContainsFunc(cfg.Cluster.Members, func(m node.Member) bool { return m.API == p.API(p.Self) })
}

// opened makes a certificate for a node that no other could reach, and returns what its file must say.
func (p *ClusterSpec) opened(own owner, authority string, cfg node.Config) (Lack, error) {
	cfg.API = p.API(p.Self)
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: p.tls(), Role: auth.Member, Name: cfg.Node, Hosts: cfg.Hosts()}); err != nil {
		return Lack{}, err
	}
	lacks := Lack{Text: fmt.Sprintf("api: %q\n%s\n", cfg.API, tlsLine)}
	if cfg.BGP.LocalAddress.IsLoopback() && !p.Self.Address.IsLoopback() { // from there no router was reached
		lacks.Text += p.bgp(p.Self)
		lacks.Speaker = true
	}
	lacks.Text += p.section([]node.Member{p.member(p.Self)}, p.Self)
	return lacks, own.give(p.tls())
}

// of takes up what the file of the node on this machine says.
func (p *ClusterSpec) of(cfg *node.Config) {
	p.Self.Name = cfg.Node
	p.ASN = cfg.BGP.ASN
	p.Cluster = cfg.Cluster.Name
	api := cfg.API
	for _, m := range cfg.Cluster.Members {
		if m.ID == cfg.Node {
			api = m.API
			host, _, _ := net.SplitHostPort(api) // it was checked
			p.Self.Address, _ = netip.ParseAddr(host)
		}
	}
	if _, port, err := net.SplitHostPort(api); err == nil {
		n, _ := strconv.ParseUint(port, 10, 16)
		p.Port = uint16(n)
	}
}

// carried makes the directory of a node on another machine.
func (p *ClusterSpec) carried(own owner, authority string, n Node, members []node.Member, join bool) error {
	dir := filepath.Join(p.Dir, n.Name)
	if err := own.mkdir(dir); err != nil {
		return err
	}
	tls := filepath.Join(dir, "tls")
	hosts := p.withCollector([]string{n.Address.String()}, n)
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: tls, Role: auth.Member, Name: n.Name, Hosts: hosts}); err != nil {
		return err
	}
	if err := p.detection(own, authority, dir, n); err != nil {
		return err
	}
	return errors.Join(own.give(tls), own.write(filepath.Join(dir, FileName), p.text(n, members, join)))
}

// distinct refuses names and addresses that are in use, by members of a cluster or among the new nodes.
func (p *ClusterSpec) distinct(cfg *node.Config) error {
	if p.Port == 0 || p.Port > math.MaxUint16-raftPort {
		return fmt.Errorf("--port %d leaves no room for the other ports; write one from 1 to %d", p.Port, math.MaxUint16-raftPort)
	}
	names, addresses := map[string]bool{p.Self.Name: true}, map[string]string{p.API(p.Self): p.Self.Name}
	if cfg != nil {
		made, _ := fs.Glob(os.DirFS(p.Dir), "*/"+FileName) // the pattern is right
		for _, file := range made {
			if c, err := node.ReadConfig(filepath.Join(p.Dir, file)); err == nil {
				addresses[c.API] = fmt.Sprintf("%s, whose files are in %q", c.Node, filepath.Join(p.Dir, filepath.Dir(file)))
			}
		}
		for _, m := range cfg.Cluster.Members {
			names[m.ID], addresses[m.API] = true, m.ID
		}
	}
	for _, n := range p.Others {
		dir, api := filepath.Join(p.Dir, n.Name), p.API(n)
		switch _, err := os.Lstat(filepath.Join(dir, FileName)); {
		case names[n.Name]:
			return fmt.Errorf("the name %s is in use: write another one, as in n9=%s", n.Name, n.Address)
		case addresses[api] != "":
			return fmt.Errorf("%s is the address of %s: each node has its own, by which routers tell them apart", n.Address, addresses[api])
		case err == nil, slices.Contains([]string{p.File(), p.Admin(), p.Authority(), p.tls(), filepath.Join(p.Dir, "data")}, dir):
			return fmt.Errorf("the name %s is in use: the files of that node would be in %q, which has others; write another name, as in n9=%s, or move the directory away",
				n.Name, dir, n.Address)
		case p.Self.Address.IsLoopback() != n.Address.IsLoopback():
			return fmt.Errorf("%s is at %s and %s at %s: they cannot reach each other; write addresses of this network (--address, --member)",
				p.Self.Name, p.Self.Address, n.Name, n.Address)
		}
		names[n.Name], addresses[api] = true, n.Name
	}
	return nil
}

// fits checks that a new node can run on this machine.
func fits(cfg node.Config) error {
	if _, err := os.Lstat(filepath.Join(cfg.DataDir, "raft.db")); err == nil {
		return fmt.Errorf("%q has the data of an earlier node: start that one with its own file, or move the directory away", cfg.DataDir)
	}
	for _, f := range node.CheckMachine(cfg) {
		switch f.Grade {
		case node.Good:
		case node.Caution:
			return fmt.Errorf("%s End what listens there, or write another --port", f.Text)
		default:
			return errors.New(f.Text)
		}
	}
	return nil
}
