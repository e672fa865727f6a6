package node

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Config is a node's local configuration: its identity, addresses, data directory, certificates and
// secret files. Customers, protected blocks, routers, policies and safeguards are not part of it,
// because they are replicated through the cluster.
//
// Paths are absolute or relative to the working directory. ReadConfig resolves the paths in a file
// relative to that file.
type Config struct {
	Node    string // node ID, unique in the cluster
	DataDir string
	API     string // gRPC listen address, host:port
	// HTTP is the listen address (host:port) for /metrics, /readyz and /livez.
	HTTP     string
	REST     REST
	TLS      TLSFiles
	BGP      BGP
	Speaker  Speaker
	Secrets  map[string]string // secret name to file path
	Cluster  Cluster
	Log      Log
	Limits   api.Limits
	Alerts   Alerts
	History  History
	Mail     Mail
	Desk     Desk
	Flows    Flows
	SNMP     SNMP
	Counters Counters
	Probes   Probes

	// File is the path of the config file. It is empty unless ReadConfig returned this Config.
	File string
}

// TLSFiles holds the paths of the node's PEM files. If all are empty, a single node creates its own
// certificate authority in DataDir/pki.
type TLSFiles struct {
	CA, Cert, Key string
	Trust         auth.Trust
}

// BGP configures the local end of this node's BGP sessions.
type BGP struct {
	ASN      flowspec.ASN
	RouterID netip.Addr // unique per node
	// These fields are the source addresses of the sessions; see bgp.Config.
	LocalAddress, LocalIPv6       netip.Addr
	RTBHAddress, RTBHIPv6         netip.Addr
	UpstreamAddress, UpstreamIPv6 netip.Addr
}

// Speaker configures where this node's BGP speaker runs and how the node connects to it.
type Speaker struct {
	// Socket is the path of the speaker's Unix socket. If it is empty, the socket is in DataDir.
	Socket string
	// Process selects where the speaker runs. The zero value is InProcess, but the default in a
	// config file is Supervised.
	Process Process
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
	Name    string
	Raft    string // raft listen address, host:port
	Members []Member
	// Join makes a node without data wait until it is added to an existing cluster.
	Join bool
	// PeersFile is a file outside DataDir that the node creates once its cluster has other members.
	// While it exists, it has the effect of Join. It is empty for the default; see peersFiles.
	PeersFile string
	Timing    controller.Timing
}

// Member holds a node's ID and the addresses at which the other nodes reach it.
type Member struct{ ID, Raft, API string }

// Log configures the log level and format.
type Log struct {
	Level  slog.Level
	Format string // text or json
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
func ReadConfig(file string) (Config, error) { return readConfig(file, readTopLevel) }

// ReadSpeakerConfig is like ReadConfig, but reads only the sections that RunSpeaker uses. A mistake in
// another section must not keep the speaker from announcing its rules.
func ReadSpeakerConfig(file string) (Config, error) { return readConfig(file, readSpeakerSections) }

// sectionsReader reads the top level of a config file whose relative paths start at dir.
type sectionsReader func(s *strict.Section, dir string) Config

func readConfig(file string, read sectionsReader) (Config, error) {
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
	cfg, err := parseConfig(file, dir, data, read)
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
	return parseConfig(file, dir, data, readTopLevel)
}

func parseConfig(file, dir string, data []byte, read sectionsReader) (Config, error) {
	r := strict.NewReader(file)
	if len(data) > maxConfigSize {
		r.AddProblem(nil, "", "the file is longer than 1 MiB; is it a config file?")
		return Config{}, r.Err()
	}
	top, ok := r.ParseRootSection(data)
	if !ok {
		return Config{}, r.Err()
	}
	c := read(top, dir)
	if err := r.Err(); err != nil {
		return Config{}, err
	}
	return c, nil
}

// readSpeakerSections reads the sections that both the node and its speaker use.
func readSpeakerSections(s *strict.Section, dir string) Config {
	c := Config{Node: readName(s, "node"), DataDir: resolvePath(dir, s.Text("data_dir"))}
	if c.DataDir == "" {
		s.AddProblem("data_dir", "is missing; write the directory for this node's raft log, e.g. /var/lib/tidegate")
	}
	if t, ok := s.Subsection("tls"); ok {
		c.TLS = readTLS(t, dir)
	}
	if b, ok := s.Subsection("bgp"); ok {
		c.BGP = readBGP(b)
	} else {
		s.AddProblem("bgp", "is missing; write bgp: {asn: 65001, router_id: 192.0.2.1}")
	}
	if cl, ok := s.Subsection("cluster"); ok {
		c.Cluster = readCluster(cl, dir, c.Node)
	} else {
		c.Cluster = Cluster{Name: DefaultCluster}
	}
	if len(c.Cluster.Members) > 0 && c.TLS == (TLSFiles{}) {
		s.AddProblem("tls", "is missing; a cluster section needs certificates from one CA: create them with `tidegate pki`, "+
			"or leave out cluster on a single node")
	}
	c.Speaker = readSpeaker(s, dir)
	if err := remote.CheckPath(c.SpeakerSocket()); err != nil && c.DataDir != "" {
		s.AddProblem("speaker", "%s; use a shorter path, e.g. speaker: {socket: /run/tidegate/%s.sock}", err, c.Node)
	}
	c.Log = readLog(s)
	return c
}

func readTopLevel(s *strict.Section, dir string) Config {
	c := readSpeakerSections(s, dir)
	c.API = readListenAddress(s, "api", DefaultAPI)
	c.HTTP = readListenAddress(s, "http", DefaultHTTP)
	c.Secrets = readSecrets(s, dir)
	c.REST = readREST(s, c.Secrets)
	c.History = readHistory(s)
	c.Mail = readMail(s, dir, c.Secrets)
	c.Alerts = readAlerts(s, c.Secrets, c.Mail)
	c.Desk = readDesk(s, dir, c.Secrets)
	c.Flows = readFlows(s, dir, c.Secrets)
	c.SNMP = readSNMP(s, c.Secrets)
	c.Counters = readCounters(s, dir, c.Secrets, c.SNMP)
	c.Probes = readProbes(s)
	validateDistinctAddresses(s, c)
	c.Limits = readLimits(s)
	s.RejectUnknownKeys()
	return c
}

func readSpeaker(s *strict.Section, dir string) Speaker {
	out := Speaker{Process: Supervised}
	sub, ok := s.Subsection("speaker")
	if !ok {
		return out
	}
	out.Socket = resolvePath(dir, sub.Text("socket"))
	switch text := sub.Text("process"); text {
	case "", string(Supervised):
	case string(External):
		out.Process = External
	case "in-process":
		out.Process = InProcess
	default:
		sub.AddProblem("process", "%q is not one of supervised, external, in-process", text)
	}
	sub.RejectUnknownKeys()
	return out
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

func readTLS(s *strict.Section, dir string) TLSFiles {
	t := TLSFiles{CA: resolvePath(dir, s.Text("ca")), Cert: resolvePath(dir, s.Text("cert")), Key: resolvePath(dir, s.Text("key"))}
	for _, f := range []struct{ key, value string }{{"ca", t.CA}, {"cert", t.Cert}, {"key", t.Key}} {
		if f.value == "" {
			s.AddProblem(f.key, "is missing; tls needs ca, cert and key, or leave tls out on a single node")
		}
	}
	if sub, ok := s.Subsection("trust"); ok {
		t.Trust = auth.Trust{
			Members: resolvePath(dir, sub.Text("members")), Detectors: resolvePath(dir, sub.Text("detectors")), People: resolvePath(dir, sub.Text("people")),
		}
		sub.RejectUnknownKeys()
	}
	s.RejectUnknownKeys()
	return t
}

func readBGP(s *strict.Section) BGP {
	var b BGP
	number := s.Text("asn")
	asn, err := spelling.ASN(number)
	if err != nil && number != "" {
		s.AddProblem("asn", "%v", err)
	} else if asn == 0 {
		s.AddProblem("asn", "must be an autonomous system number from 1 to 4294967295")
	}
	b.ASN = flowspec.ASN(asn)
	b.LocalAddress, b.LocalIPv6 = readSourceAddresses(s, "local_address")
	b.RTBHAddress, b.RTBHIPv6 = readSourceAddresses(s, "rtbh_address")
	b.UpstreamAddress, b.UpstreamIPv6 = readSourceAddresses(s, "upstream_address")
	text := s.Text("router_id")
	if text == "" && b.LocalAddress.Is4() {
		text = b.LocalAddress.String()
	}
	id, err := netip.ParseAddr(text)
	if err != nil || !id.Is4() || id.IsUnspecified() {
		s.AddProblem("router_id", "%q is not a usable IPv4 address; a BGP identifier looks like 192.0.2.1 and differs on each node", text)
	}
	b.RouterID = id
	s.RejectUnknownKeys()
	return b
}

// readSourceAddresses reads the source addresses of BGP sessions or probes. The given config key
// holds an IPv4 or IPv6 address, and the same key with the suffix _ipv6 may hold an additional IPv6
// address.
func readSourceAddresses(s *strict.Section, key string) (either, ipv6 netip.Addr) {
	read := func(key string) netip.Addr {
		text := s.Text(key)
		if text == "" {
			return netip.Addr{}
		}
		a, err := netip.ParseAddr(text)
		if err != nil || a.IsUnspecified() || a.IsMulticast() {
			s.AddProblem(key, "%q is not an address of this machine", text)
		}
		return a
	}
	either, ipv6 = read(key), read(key+"_ipv6")
	switch {
	case ipv6.Is4():
		s.AddProblem(key+"_ipv6", "%s is an IPv4 address; write it under %s", ipv6, key)
	case ipv6.IsValid() && either.Is6():
		s.AddProblem(key+"_ipv6", "%s already has an IPv6 address; write the IPv4 address there, or remove one of the two IPv6 addresses", key)
	}
	return either, ipv6
}

func readSecrets(s *strict.Section, dir string) map[string]string {
	sub, ok := s.Subsection("secrets")
	if !ok {
		return nil
	}
	out := map[string]string{}
	for _, name := range sub.UnreadKeys() {
		path := sub.Text(name)
		if path == "" {
			sub.AddProblem(name, "must be the path of a file that holds the secret")
			continue
		}
		out[name] = resolvePath(dir, path)
	}
	return out
}

func readCluster(s *strict.Section, dir, self string) Cluster {
	c := Cluster{Name: readName(s, "name"), Raft: readListenAddress(s, "raft", "")}
	if strings.HasSuffix(c.Raft, ":0") {
		s.AddProblem("raft", "%q has no port; write the port of this node's raft address under members", c.Raft)
	}
	profile, ok := s.Text("timing"), false
	if c.Timing, ok = controller.TimingProfile(profile); !ok {
		s.AddProblem("timing", "%q is not one of %s, %s", profile, controller.TimingDefault, controller.TimingLAN)
	}
	s.DecodeKey("join", &c.Join)
	c.PeersFile = resolvePath(dir, s.Text("peers_file"))
	seen := map[string]string{}
	once := func(m *strict.Section, key, value string) {
		if first, twice := seen[key+value]; twice && value != "" {
			m.AddProblem(key, "%q is already used by %s", value, first)
		}
		seen[key+value] = m.Path()
	}
	for _, m := range s.List("members") {
		member := Member{ID: readName(m, "id"), Raft: readMemberAddress(m, "raft"), API: readMemberAddress(m, "api")}
		once(m, "id", member.ID)
		once(m, "raft", member.Raft)
		once(m, "api", member.API)
		m.RejectUnknownKeys()
		c.Members = append(c.Members, member)
	}
	if self != "" && !slices.ContainsFunc(c.Members, func(m Member) bool { return m.ID == self }) {
		s.AddProblem("members", "does not include this node, %q; list every node of the cluster, including this one", self)
	}
	s.RejectUnknownKeys()
	return c
}

// readLimits reads the limits section, which limits the requests and streams of each API caller.
func readLimits(s *strict.Section) api.Limits {
	var l api.Limits
	sub, ok := s.Subsection("limits")
	if !ok {
		return l
	}
	number := func(key string) int {
		text := sub.Text(key)
		if text == "" {
			return 0
		}
		n, err := spelling.Whole(text, 1, 1_000_000)
		if err != nil {
			sub.AddProblem(key, "%v", err)
		}
		return n
	}
	l.Detectors = float64(number("detectors"))
	l.People = float64(number("people"))
	l.Streams = number("streams")
	sub.RejectUnknownKeys()
	return l
}

func readLog(s *strict.Section) Log {
	l := Log{Format: "text"}
	sub, ok := s.Subsection("log")
	if !ok {
		return l
	}
	if text := sub.Text("level"); text != "" {
		if err := l.Level.UnmarshalText([]byte(text)); err != nil {
			sub.AddProblem("level", "%q is not one of debug, info, warn, error", text)
		}
	}
	if text := sub.Text("format"); text != "" {
		if text != "text" && text != "json" {
			sub.AddProblem("format", "%q is not one of text, json", text)
		}
		l.Format = text
	}
	sub.RejectUnknownKeys()
	return l
}

// readName reads a required name, and validates that it can be used in a certificate.
func readName(s *strict.Section, key string) string {
	text := s.Text(key)
	switch {
	case text == "":
		s.AddProblem(key, "is missing")
	default:
		if err := auth.CheckName(text); err != nil {
			s.AddProblem(key, "%q cannot be used: %s", text, err)
		}
	}
	return text
}

// readListenAddress reads a listen address as host:port. If byDefault is empty, the key is
// required.
func readListenAddress(s *strict.Section, key, byDefault string) string {
	text := s.Text(key)
	if text == "" {
		text = byDefault
	}
	if text == "" {
		s.AddProblem(key, "is missing; write host:port")
		return ""
	}
	if err := validateHostPort(text); err != nil {
		s.AddProblem(key, "%s", err)
	}
	return text
}

// readMemberAddress reads the required host:port at which the other nodes connect to a member.
func readMemberAddress(s *strict.Section, key string) string {
	text := s.Text(key)
	if text == "" {
		s.AddProblem(key, "is missing; write the host:port at which the other nodes reach this member")
	} else if err := api.CheckCalled(text); err != nil {
		s.AddProblem(key, "%s; write the host:port at which the other nodes reach this member", err)
	}
	return text
}

func validateHostPort(text string) error {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		return fmt.Errorf("%q is not host:port, e.g. 127.0.0.1:7400 or [::1]:7400", text)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%q has no port from 0 to 65535", text)
	} else if n == 0 && host == "" {
		return fmt.Errorf("%q specifies neither a host nor a port", text)
	}
	return nil
}

// resolvePath resolves a relative path against dir.
func resolvePath(dir, path string) string { return strict.ResolvePath(dir, path) }
