// Package newnode generates the config files and certificates for new nodes, and a certificate for
// their administrator. It implements `tidegate init`, and other commands use it to locate the
// generated files.
//
// A ClusterSpec describes the nodes. Its method Questions lists the settings that fill it in,
// either from flags or interactively through the function PromptForAnswers. CreateCluster, AddNodes and
// AddDetection then write the files on a node's machine, and WriteDeployment on any other. The
// package starts no process. In a local node's config file, it changes only the members, the flow
// store and the probes.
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

// These are the directories and the service user of an installation from the OS packages.
const (
	SystemDir  = "/etc/tidegate"
	systemData = "/var/lib/tidegate"
	systemUser = "tidegate"
)

// FileName is the name of the config file in a node's directory.
const FileName = "node.yaml"

// DefaultPort is the default port of the gRPC API. The other ports are offsets from the API port.
const (
	DefaultPort     = 7400
	httpPortOffset  = 1
	webUIPortOffset = 43
	raftPortOffset  = 100
)

// Node holds the name and address of one node.
type Node struct {
	Name string
	// Address is the address at which routers, detectors and the other nodes reach the node.
	Address netip.Addr
}

// ClusterSpec describes the nodes to create.
type ClusterSpec struct {
	// Dir is the absolute path of the local node's directory. Each other node gets a subdirectory,
	// which the operator copies to that node's machine.
	Dir string
	// Deploy is true if no node runs on this machine. Self then gets a subdirectory too.
	Deploy  bool
	Cluster string
	ASN     flowspec.ASN
	// Port is the port of the gRPC API. Metrics use Port+1, and raft uses Port+100.
	Port   uint16
	Self   Node // the node on this machine
	Others []Node
	Person string // name in the admin certificate

	// Exporters lists the routers that export flows. If there are any, each node gets a collector
	// that detects attacks.
	Exporters  []netip.Prefix
	FlowsExtra []string // additional flags for the collectors
	// Observe makes the collectors start in observe mode.
	Observe bool
	// Probes makes the nodes probe customers' links.
	Probes bool

	// PlainQueries is true if the collector serves queries over plain HTTP, without authentication.
	// This is necessary if it is added to an existing node whose certificate it cannot use.
	PlainQueries bool

	shared sharedSettings
	listed []node.Member // the members in the local node's config file
}

// ConfigFile returns the path of the local node's config file.
func (p *ClusterSpec) ConfigFile() string { return filepath.Join(p.Dir, FileName) }

// AdminDir returns the directory with the administrator's certificate, for use as --tls-dir.
func (p *ClusterSpec) AdminDir() string { return filepath.Join(p.Dir, "admin") }

// CADir returns the directory of the certificate authority.
func (p *ClusterSpec) CADir() string { return filepath.Join(p.Dir, "pki") }

// tlsDir returns the directory with the local node's certificate.
func (p *ClusterSpec) tlsDir() string { return filepath.Join(p.Dir, "tls") }

// APIAddress returns the host:port of n's gRPC API.
func (p *ClusterSpec) APIAddress(n Node) string { return p.hostPort(n.Address, 0) }

// WebUIAddress returns the host:port of n's web UI, which listens on the loopback interface.
func (p *ClusterSpec) WebUIAddress(n Node) string {
	return p.hostPort(localAddress(n), webUIPortOffset)
}

// CreateCluster writes the certificates and config files for a new cluster. It writes the local
// node's config file last, so that an interrupted run can be repeated.
func (p *ClusterSpec) CreateCluster() error {
	if err := p.validateNewNodes(nil); err != nil {
		return err
	}
	members := []node.Member{p.member(p.Self)}
	for _, n := range p.Others {
		members = append(members, p.member(n))
	}
	text, err := p.configText(p.Self, members, false)
	if err != nil {
		return err
	}
	cfg, err := node.ParseConfig(p.ConfigFile(), p.Dir, []byte(text))
	if err != nil {
		return fmt.Errorf("the resulting node configuration is invalid: %w", err)
	}
	own, err := lookupFileOwner()
	if err != nil {
		return err
	}
	if err := own.mkdir(p.Dir); err != nil {
		return err
	}
	if err := checkLocalMachine(cfg); err != nil {
		return err
	}
	if err := pki.Provide(p.CADir(), p.Cluster,
		pki.Holder{Dir: p.tlsDir(), Role: auth.Member, Name: p.Self.Name, Hosts: cfg.Hosts()},
		pki.Holder{Dir: p.AdminDir(), Role: auth.Admin, Name: p.Person},
	); err != nil {
		return err
	}
	for _, f := range node.Check(cfg, time.Now()) {
		// pki.Provide keeps existing certificates, even if they belong to another identity, so
		// check them.
		if f.Grade == node.Bad {
			return fmt.Errorf("%s; move %q away", f.Text, p.tlsDir())
		}
	}
	for _, n := range p.Others {
		if err := p.writeRemoteNode(own, p.CADir(), n, members, false); err != nil {
			return err
		}
	}
	if err := p.writeCollectorFiles(own, p.CADir(), p.Dir, p.Self); err != nil {
		return err
	}
	if err := own.mkdir(filepath.Join(p.Dir, node.PeersDir)); err != nil {
		return err
	}
	return errors.Join(own.chownAll(p.tlsDir()), own.writeNewFile(p.ConfigFile(), text))
}

// RequiredConfig holds the settings that must be added to an existing node's config file before
// other nodes can reach it.
type RequiredConfig struct {
	Text string // YAML lines; empty if none are needed
	// AffectsSpeaker is true if the lines in Text change the BGP speaker's settings. This happens
	// only if the speaker used a loopback address, and thus has no session with a router yet.
	AffectsSpeaker bool
	// Note tells the operator about a setting that AddNodes has added to the file, or could not add.
	Note string
	// FoundTogether is true if the local node has no data here, so that it probably has never run.
	FoundTogether bool
}

// AddNodes writes the files for nodes that will join the local node, which has the configuration
// cfg. It returns any settings that the local node needs first.
func (p *ClusterSpec) AddNodes(cfg *node.Config) (required RequiredConfig, err error) {
	if err := p.validateNewNodes(cfg); err != nil {
		return RequiredConfig{}, err
	}
	authority := p.CADir()
	if cfg.TLS == (node.TLSFiles{}) {
		authority = cfg.OwnPKIDirs().Authority
	}
	if _, err := pki.ReadCA(authority); err != nil {
		return RequiredConfig{}, fmt.Errorf("%w; issue the new nodes' certificates from the CA that issued the certificate of %s, "+
			"and write their files manually", err, cfg.Node)
	}
	if err := p.inheritSettings(); err != nil {
		return RequiredConfig{}, err
	}
	own, err := lookupFileOwner()
	if err != nil {
		return RequiredConfig{}, err
	}
	if p.needsMemberAddress(cfg) {
		if required, err = p.prepareExistingNode(own, authority, *cfg); err != nil {
			return RequiredConfig{}, err
		}
	}
	grows := false
	for _, n := range p.Others {
		members, join := p.membersAfterAdding(cfg), joins(cfg)
		if slices.Contains(cfg.Cluster.Members, p.member(n)) {
			// A listed member gets the file that it had, because founding members must agree on the list.
			members, join = cfg.Cluster.Members, cfg.Cluster.Join
		} else {
			grows = true
		}
		if err := p.writeRemoteNode(own, authority, n, members, join); err != nil {
			return RequiredConfig{}, err
		}
	}
	if grows && len(cfg.Cluster.Members) > 0 {
		required.Note = p.recordPeers(cfg)
	}
	required.FoundTogether = !joins(cfg)
	if !hasRun(cfg) {
		// The node has yet to found its cluster, and then records its peers itself.
		err = own.mkdir(filepath.Join(p.Dir, node.PeersDir))
	}
	return required, err
}

// Moves reports whether the spec gives the local node another address than its member entry in cfg.
func (p *ClusterSpec) Moves(cfg *node.Config) bool {
	return len(cfg.Cluster.Members) > 0 && p.needsMemberAddress(cfg)
}

// needsMemberAddress reports whether the spec has an address for the local node that is not in the
// member list of cfg. This is the case if the address has changed or cfg has no cluster section.
func (p *ClusterSpec) needsMemberAddress(cfg *node.Config) bool {
	return p.Self.Address.IsValid() && !slices.ContainsFunc(cfg.Cluster.Members, func(m node.Member) bool { return m.API == p.APIAddress(p.Self) })
}

// prepareExistingNode provides a certificate for an existing node that other nodes could not reach
// so far. It returns the settings to add to the node's config file.
func (p *ClusterSpec) prepareExistingNode(own fileOwner, authority string, cfg node.Config) (RequiredConfig, error) {
	section := p.clusterSection(p.membersAfterAdding(&cfg), p.Self)
	if joins(&cfg) {
		section += "  " + joinSetting + "\n"
	}
	cfg.API = p.APIAddress(p.Self)
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: p.tlsDir(), Role: auth.Member, Name: cfg.Node, Hosts: cfg.Hosts()}); err != nil {
		return RequiredConfig{}, err
	}
	required := RequiredConfig{Text: fmt.Sprintf("api: %q\n%s\n", cfg.API, tlsLine)}
	if cfg.BGP.LocalAddress.IsLoopback() && !p.Self.Address.IsLoopback() {
		// The speaker could not reach any router from a loopback address.
		required.Text += p.bgpConfigLine(p.Self)
		required.AffectsSpeaker = true
	}
	required.Text += section
	return required, own.chownAll(p.tlsDir())
}

// copyFromConfig copies the local node's name, AS number, cluster name, address and API port from
// cfg into the spec.
func (p *ClusterSpec) copyFromConfig(cfg *node.Config) {
	p.Self.Name = cfg.Node
	p.ASN = cfg.BGP.ASN
	p.Cluster = cfg.Cluster.Name
	p.listed = cfg.Cluster.Members
	api := cfg.API
	for _, m := range cfg.Cluster.Members {
		if m.ID == cfg.Node {
			api = m.API
			host, _, _ := net.SplitHostPort(api) // The address was validated when cfg was parsed.
			p.Self.Address, _ = netip.ParseAddr(host)
		}
	}
	if _, port, err := net.SplitHostPort(api); err == nil {
		n, _ := strconv.ParseUint(port, 10, 16)
		p.Port = uint16(n)
	}
}

// writeRemoteNode creates the directory, certificates and config file for a node that will run on
// another machine.
func (p *ClusterSpec) writeRemoteNode(own fileOwner, authority string, n Node, members []node.Member, join bool) error {
	text, err := p.configText(n, members, join)
	if err != nil {
		return err
	}
	if err := p.writeNodeSecrets(own, authority, n); err != nil {
		return err
	}
	dir := filepath.Join(p.Dir, n.Name)
	if err := p.writeCollectorFiles(own, authority, dir, n); err != nil {
		return err
	}
	return own.writeNewFile(filepath.Join(dir, FileName), text)
}

// writeNodeSecrets creates the directory of a node on another machine, with its certificates and the
// files of the shared settings.
func (p *ClusterSpec) writeNodeSecrets(own fileOwner, authority string, n Node) error {
	dir := filepath.Join(p.Dir, n.Name)
	if err := own.mkdir(dir); err != nil {
		return err
	}
	if err := own.mkdir(filepath.Join(dir, node.PeersDir)); err != nil {
		return err
	}
	tls := filepath.Join(dir, "tls")
	// A reverse proxy on the node verifies the name localhost, because nginx cannot verify addresses.
	// The node's collector, which may be added later, serves the same certificate on loopback.
	hosts := slices.Compact([]string{n.Address.String(), localAddress(n).String(), "localhost"})
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: tls, Role: auth.Member, Name: n.Name, Hosts: hosts}); err != nil {
		return err
	}
	if err := p.provideCollectorCertificate(own, authority, dir); err != nil {
		return err
	}
	return errors.Join(own.chownAll(tls), p.shared.writeFiles(own, dir))
}

// validateNewNodes checks the port, and rejects new nodes whose name, address or directory is
// already in use. It also rejects a mix of loopback and other addresses. For a new cluster, cfg is
// nil.
func (p *ClusterSpec) validateNewNodes(cfg *node.Config) error {
	if p.Port == 0 || p.Port > math.MaxUint16-raftPortOffset {
		return fmt.Errorf("--port %d is out of range, because metrics and raft use higher ports; use a port from 1 to %d", p.Port, math.MaxUint16-raftPortOffset)
	}
	names, addresses := map[string]bool{p.Self.Name: true}, map[string]string{p.APIAddress(p.Self): p.Self.Name}
	if cfg != nil {
		for _, c := range p.writtenNodes() {
			addresses[c.API] = fmt.Sprintf("%s, whose files are in %q", c.Node, filepath.Dir(c.File))
		}
		// Once the cluster exists, the list may name nodes that have since been removed or renumbered.
		founded := cfg.Cluster.Join || cfg.ExistingPeersFile() != ""
		for _, m := range cfg.Cluster.Members {
			again := slices.ContainsFunc(p.Others, func(n Node) bool { return p.member(n) == m })
			if m.ID == cfg.Node || !founded && !again {
				names[m.ID], addresses[m.API] = true, m.ID
			}
		}
	}
	nodes := p.Others
	if p.Deploy { // The first node needs a directory too.
		nodes, names, addresses = append([]Node{p.Self}, nodes...), map[string]bool{}, map[string]string{}
	}
	reserved := []string{FileName, FlowsFile, generatedFile, node.PeersDir, detectorDir, "admin", "pki", "tls", "data"}
	for _, n := range nodes {
		dir, api := filepath.Join(p.Dir, n.Name), p.APIAddress(n)
		switch _, err := os.Lstat(filepath.Join(dir, FileName)); {
		case names[n.Name]:
			return fmt.Errorf("the name %s is in use: choose another name, as in n9=%s", n.Name, n.Address)
		case addresses[api] != "":
			return fmt.Errorf("%s is the address of %s: each node needs its own address, which routers use to identify it",
				n.Address, addresses[api])
		case err == nil && !p.Deploy, slices.Contains(reserved, n.Name):
			return fmt.Errorf("the name %s is in use: its directory %q already holds other files; "+
				"choose another name, as in n9=%s, or move the directory away",
				n.Name, dir, n.Address)
		case p.Self.Address.IsLoopback() != n.Address.IsLoopback():
			return fmt.Errorf("%s is at %s and %s at %s: they cannot reach each other, because only one is a loopback address; "+
				"use routable addresses (--address, --member)",
				p.Self.Name, p.Self.Address, n.Name, n.Address)
		}
		names[n.Name], addresses[api] = true, n.Name
	}
	return nil
}

// writtenNodes returns the configurations of the other nodes whose files are in the spec's directory.
func (p *ClusterSpec) writtenNodes() (out []node.Config) {
	files, _ := fs.Glob(os.DirFS(p.Dir), "*/"+FileName) // The pattern is valid.
	for _, file := range files {
		if c, err := node.ReadConfig(filepath.Join(p.Dir, file)); err == nil {
			out = append(out, c)
		}
	}
	return out
}

// knownNode returns the name of the other node at an address, if an earlier run has created one or
// the local node lists one. The result written is true if its files are in the spec's directory.
func (p *ClusterSpec) knownNode(address netip.Addr) (name string, written bool) {
	api := p.APIAddress(Node{Address: address})
	for _, c := range p.writtenNodes() {
		if c.API == api {
			return c.Node, true
		}
	}
	for _, m := range p.listed {
		if m.API == api && m.ID != p.Self.Name {
			return m.ID, false
		}
	}
	return "", false
}

// checkLocalMachine checks that a new node with the configuration cfg can run on this machine, and
// that the data directory holds no data of an earlier node.
func checkLocalMachine(cfg node.Config) error {
	if hasRun(&cfg) {
		return fmt.Errorf("%q has the data of an earlier node: start that node with its own config file, or move the directory away",
			cfg.DataDir)
	}
	if path := cfg.ExistingPeersFile(); path != "" {
		return fmt.Errorf("%q shows that an earlier node here had peers: delete it if that cluster no longer exists", path)
	}
	for _, f := range node.CheckMachine(cfg) {
		switch f.Grade {
		case node.Good:
		case node.Caution:
			return fmt.Errorf("%s Stop the process that listens there, or choose another --port", f.Text)
		default:
			return errors.New(f.Text)
		}
	}
	return nil
}
