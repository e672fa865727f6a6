package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Config is a node's local configuration: its identity, addresses, data directory, certificates and
// secret files. Customers, protected blocks, routers, policies and safeguards are not part of it,
// because they are replicated through the cluster.
//
// Paths are absolute or relative to the working directory. ReadConfig resolves the paths in a file
// relative to that file.
//
// The tags of Config and its sections declare the keys of the config file; see
// strict.Reader.DecodeNode and Config.parsers.
type Config struct {
	Node    string   `yaml:"node" parse:"name" required:""` // node ID, unique in the cluster
	DataDir string   `yaml:"data_dir" parse:"path" required:"write the directory for this node's raft log, e.g. /var/lib/tidegate"`
	TLS     TLSFiles `yaml:"tls"`
	BGP     BGP      `yaml:"bgp" required:"write bgp: {asn: 65001, router_id: 192.0.2.1}"`
	Cluster Cluster  `yaml:"cluster"`
	Speaker Speaker  `yaml:"speaker"`
	Log     Log      `yaml:"log"`
	API     string   `yaml:"api" parse:"listen"`  // gRPC listen address, host:port
	HTTP    string   `yaml:"http" parse:"listen"` // serves /metrics, /readyz and /livez
	// Secrets maps the names of secrets to file paths. It must precede the sections that use them.
	Secrets  map[string]string `yaml:"secrets" parse:"secretFile"`
	REST     REST              `yaml:"rest"`
	History  History           `yaml:"history"`
	Mail     Mail              `yaml:"mail"`
	Alerts   Alerts            `yaml:"alerts"`
	Desk     Desk              `yaml:"desk"`
	Flows    Flows             `yaml:"flows"`
	SNMP     SNMP              `yaml:"snmp"`
	GNMI     GNMI              `yaml:"gnmi"`
	Counters Counters          `yaml:"counters"`
	Probes   Probes            `yaml:"probes"`
	Limits   api.Limits        `yaml:"limits"`

	// File is the path of the config file. It is empty unless ReadConfig returned this Config.
	File string
}

// TLSFiles holds the paths of the node's PEM files. If all are empty, a single node creates its own
// certificate authority in DataDir/pki.
type TLSFiles struct {
	CA    string     `yaml:"ca" parse:"path" required:"tls needs ca, cert and key, or leave tls out on a single node"`
	Cert  string     `yaml:"cert" parse:"path" required:"tls needs ca, cert and key, or leave tls out on a single node"`
	Key   string     `yaml:"key" parse:"path" required:"tls needs ca, cert and key, or leave tls out on a single node"`
	Trust auth.Trust `yaml:"trust"`
}

// BGP configures the local end of this node's BGP sessions.
type BGP struct {
	ASN      flowspec.ASN `yaml:"asn" parse:"asn" required:"write an autonomous system number from 1 to 4294967295"`
	RouterID netip.Addr   `yaml:"router_id" parse:"routerID"` // unique per node
	// These fields are the source addresses of the sessions; see bgp.Config.
	LocalAddress    netip.Addr `yaml:"local_address" parse:"source"`
	LocalIPv6       netip.Addr `yaml:"local_address_ipv6" parse:"source"`
	RTBHAddress     netip.Addr `yaml:"rtbh_address" parse:"source"`
	RTBHIPv6        netip.Addr `yaml:"rtbh_address_ipv6" parse:"source"`
	UpstreamAddress netip.Addr `yaml:"upstream_address" parse:"source"`
	UpstreamIPv6    netip.Addr `yaml:"upstream_address_ipv6" parse:"source"`
}

// Speaker configures where this node's BGP speaker runs and how the node connects to it.
type Speaker struct {
	// Socket is the path of the speaker's Unix socket. If it is empty, the socket is in DataDir.
	Socket string `yaml:"socket" parse:"path"`
	// Process selects where the speaker runs. The zero value is InProcess, but the default in a
	// config file is Supervised.
	Process Process `yaml:"process" parse:"process"`
}

// Process selects the process in which a node's BGP speaker runs.
type Process string

// These are the ways to run the speaker.
const (
	InProcess  Process = ""           // in the same process as the node
	Supervised Process = "supervised" // in a child process that the node restarts
	External   Process = "external"   // started separately with `tidegate speaker run`
)

// SpeakerSocket returns the path of the Unix socket on which this node's speaker accepts requests.
func (c Config) SpeakerSocket() string {
	if c.Speaker.Socket != "" {
		return c.Speaker.Socket
	}
	return filepath.Join(c.DataDir, remote.SocketName)
}

// savedRoutesFile returns the path of the file in which a separate speaker process saves its
// routes, so that they survive a crash.
func (c Config) savedRoutesFile() string { return filepath.Join(c.DataDir, "speaker-set") }

// drainFile returns the path of the file that records that an operator has drained the speaker.
func (c Config) drainFile() string { return filepath.Join(c.DataDir, "speaker-out.json") }

// Cluster configures the node's cluster membership. Without Members, the node runs standalone.
type Cluster struct {
	Name    string   `yaml:"name" parse:"name" required:""`
	Raft    string   `yaml:"raft" parse:"listen" required:"write host:port"` // raft listen address, host:port
	Members []Member `yaml:"members"`
	// Join makes a node without data wait until it is added to an existing cluster.
	Join bool `yaml:"join"`
	// PeersFile is a file outside DataDir that the node creates once its cluster has other members.
	// While it exists, it has the effect of Join. It is empty for the default; see peersFiles.
	PeersFile string            `yaml:"peers_file" parse:"path"`
	Timing    controller.Timing `yaml:"timing" parse:"timing"`
}

// Member holds a node's ID and the addresses at which the other nodes reach it.
type Member struct {
	ID   string `yaml:"id" parse:"name" required:""`
	Raft string `yaml:"raft" parse:"member" required:"write the host:port at which the other nodes reach this member"`
	API  string `yaml:"api" parse:"member" required:"write the host:port at which the other nodes reach this member"`
}

// Log configures the log level and format.
type Log struct {
	Level  slog.Level `yaml:"level" parse:"logLevel"`
	Format string     `yaml:"format"` // text or json
}

// These are the defaults of the config file. The addresses are on loopback, so that exposing a port
// to the network is an explicit decision of the operator.
const (
	DefaultAPI     = "127.0.0.1:7400"
	DefaultHTTP    = "127.0.0.1:7401"
	DefaultREST    = "127.0.0.1:7480" // used if the rest section has no listen
	DefaultCluster = "tidegate"
)

// IsSingleNode reports whether the configuration lists no other cluster members.
func (c Config) IsSingleNode() bool { return len(c.Cluster.Members) <= 1 }

// ReadConfig reads and validates a node's config file. It returns validation problems as a
// *strict.Error with one line per problem.
func ReadConfig(file string) (Config, error) { return readConfig(file) }

// ReadSpeakerConfig is like ReadConfig, but reads only the sections that RunSpeaker uses. A mistake in
// another section must not keep the speaker from announcing its rules.
func ReadSpeakerConfig(file string) (Config, error) {
	return readConfig(file, "node", "data_dir", "tls", "bgp", "cluster", "speaker", "log")
}

// readConfig reads only the given top-level keys, or all if none are given.
func readConfig(file string, keys ...string) (Config, error) {
	data, err := readFileLimited(file)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return Config{}, fmt.Errorf("cannot read %q: there is no such file; \"tidegate init\" writes one", file)
		}
		return Config{}, fmt.Errorf("cannot read %q: %w", file, err)
	}
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return Config{}, fmt.Errorf("cannot determine the directory of %q: %w", file, err)
	}
	cfg, err := parseConfig(file, dir, data, keys...)
	if err == nil {
		cfg.File = file
	}
	return cfg, err
}

// maxConfigSize is the maximum size of a config or secret file, in bytes.
const maxConfigSize = 1 << 20

// readFileLimited reads at most maxConfigSize+1 bytes of a file, so that the caller can detect an
// oversized file.
func readFileLimited(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	return io.ReadAll(io.LimitReader(f, maxConfigSize+1))
}

// ParseConfig is like ReadConfig, but parses data that was already read from file. It resolves
// relative paths against dir.
func ParseConfig(file, dir string, data []byte) (Config, error) {
	return parseConfig(file, dir, data)
}

func parseConfig(file, dir string, data []byte, keys ...string) (Config, error) {
	r := strict.NewReader(file)
	if len(data) > maxConfigSize {
		r.AddProblem(nil, "", "the file is longer than 1 MiB; is it a config file?")
		return Config{}, r.Err()
	}
	top, ok := r.ParseRootSection(data)
	if !ok {
		return Config{}, r.Err()
	}
	if len(keys) > 0 {
		top.KeepOnly(keys...)
	}
	c := decodeConfig(r, top, dir)
	if err := r.Err(); err != nil {
		return Config{}, err
	}
	return c, nil
}

// decodeConfig decodes the top level of a config file whose relative paths start at dir. The Reader
// r, from which the section comes, records the problems.
func decodeConfig(r *strict.Reader, top *strict.Section, dir string) Config {
	c := Config{API: DefaultAPI, HTTP: DefaultHTTP, Cluster: Cluster{Name: DefaultCluster}, Speaker: Speaker{Process: Supervised}}
	r.Parsers = c.parsers(dir)
	top.Decode(&c)
	return c
}

// CheckSection implements strict.Checker.
func (c *Config) CheckSection(s *strict.Section) {
	c.Log.Format = cmp.Or(c.Log.Format, "text")
	if c.Log.Format != "text" && c.Log.Format != "json" {
		s.AddProblem("log.format", "%q is not one of text, json", c.Log.Format)
	}
	isMember := slices.ContainsFunc(c.Cluster.Members, func(m Member) bool { return m.ID == c.Node })
	if s.Has("cluster") && c.Node != "" && !isMember {
		s.AddProblem("cluster.members", "does not include this node, %q; list every node of the cluster, including this one", c.Node)
	}
	if len(c.Cluster.Members) > 0 && c.TLS == (TLSFiles{}) {
		s.AddProblem("tls", "is missing; a cluster section needs certificates from one CA: create them with `tidegate pki`, "+
			"or leave out cluster on a single node")
	}
	if err := remote.CheckPath(c.SpeakerSocket()); err != nil && c.DataDir != "" {
		s.AddProblem("speaker", "%s; use a shorter path, e.g. speaker: {socket: /run/tidegate/%s.sock}", err, c.Node)
	}
	if len(c.Alerts.MailTo) > 0 && c.Mail.Server == "" {
		s.AddProblem("alerts.mail", "needs a mail server; add the top-level section mail, with server and from")
	}
	c.shareRouterCredentials(s)
	validateDistinctAddresses(s, *c)
}

// validateDistinctAddresses reports a problem if two of the api, http, rest and desk listeners have
// the same address.
func validateDistinctAddresses(s *strict.Section, c Config) {
	if c.API == c.HTTP && c.API != "" {
		s.AddProblem("http", "is the same address as api, %s", c.API)
	}
	if r := c.REST.Listen; r != "" && (r == c.API || r == c.HTTP) {
		s.AddProblem("rest", "listens on %s, which is the address of api or http", r)
	}
	if d := c.Desk.Listen; d != "" && slices.Contains([]string{c.API, c.HTTP, c.REST.Listen}, d) {
		s.AddProblem("desk", "listens on %s, which is the address of api, http or rest", d)
	}
}

// CheckSection implements strict.Checker.
func (b *BGP) CheckSection(s *strict.Section) {
	checkSourceAddresses(s, "local_address", b.LocalAddress, b.LocalIPv6)
	checkSourceAddresses(s, "rtbh_address", b.RTBHAddress, b.RTBHIPv6)
	checkSourceAddresses(s, "upstream_address", b.UpstreamAddress, b.UpstreamIPv6)
	switch {
	case s.Has("router_id"):
	case b.LocalAddress.Is4():
		b.RouterID = b.LocalAddress
	default:
		s.AddProblem("router_id", "is missing; %s", routerIDAdvice)
	}
}

// checkSourceAddresses checks the source addresses of BGP sessions or probes. The given config key
// holds an IPv4 or IPv6 address, and the same key with the suffix _ipv6 may hold an additional IPv6
// address.
func checkSourceAddresses(s *strict.Section, key string, either, ipv6 netip.Addr) {
	switch {
	case ipv6.Is4():
		s.AddProblem(key+"_ipv6", "%s is an IPv4 address; write it under %s", ipv6, key)
	case ipv6.IsValid() && either.Is6():
		s.AddProblem(key+"_ipv6", "%s already has an IPv6 address; write the IPv4 address there, or remove one of the two IPv6 addresses", key)
	}
}

// SetDefaults implements strict.Defaulter.
func (c *Cluster) SetDefaults() { c.Timing, _ = controller.TimingProfile(controller.TimingDefault) }

// CheckSection implements strict.Checker.
func (c *Cluster) CheckSection(s *strict.Section) {
	if strings.HasSuffix(c.Raft, ":0") {
		s.AddProblem("raft", "%q has no port; write the port of this node's raft address under members", c.Raft)
	}
	seen := map[string]int{}
	once := func(i int, key, value string) {
		if first, twice := seen[key+value]; twice && value != "" {
			s.AddProblem(itemKey("members", i, key), "%q is already used by cluster.members[%d]", value, first)
		}
		seen[key+value] = i
	}
	for i, m := range c.Members {
		once(i, "id", m.ID)
		once(i, "raft", m.Raft)
		once(i, "api", m.API)
	}
}

// itemKey returns the path of a key in an item of a list, or of the item itself if key is empty.
func itemKey(list string, i int, key string) string { return fmt.Sprintf("%s[%d].%s", list, i, key) }
