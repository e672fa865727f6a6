package topology

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// containerOnlyKeys returns the containerlab keys that are accepted in a topology file, but have no
// effect in namespaces. They include images and capabilities, because nodes in namespaces run the
// host's programs as root.
func containerOnlyKeys() []string {
	return []string{
		"image", "image-pull-policy", "restart-policy", "privileged", "cap-add", "group", "memory", "cpu", "cpu-set",
	}
}

// These regular expressions validate the names in a topology file.
const (
	namePattern      = `^[a-z][a-z0-9-]{0,30}$`
	interfacePattern = `^[a-zA-Z][a-zA-Z0-9_.-]{0,14}$` // the kernel allows 15 octets
	sysctlPattern    = `^net(\.[a-z0-9_-]+)+$`
)

// managementInterface is the name of each node's interface in the management network.
const managementInterface = "eth0"

// These are containerlab's path variables for the directory of a node and of the lab.
const (
	nodeDirVariable = "__clabNodeDir__"
	labDirVariable  = "__clabDir__"
)

// Load reads a containerlab topology file. It reports invalid content as a *strict.Error, which
// gives the line, the key and a suggested fix.
func Load(path string) (*Topology, error) { return load(path, &Topology{}) }

// LoadAnyNodeKind is like Load, but accepts nodes of any kind. Such a topology can run only in containers.
func LoadAnyNodeKind(path string) (*Topology, error) { return load(path, &Topology{anyKind: true}) }

func load(path string, t *Topology) (*Topology, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the topology: %w", err)
	}
	if t.Dir, err = filepath.Abs(filepath.Dir(path)); err != nil {
		return nil, fmt.Errorf("cannot resolve the path %q: %w", path, err)
	}
	if err := t.read(path, data); err != nil {
		return nil, err
	}
	return t, nil
}

// read parses and validates the content of a topology file into t.
func (t *Topology) read(file string, data []byte) error {
	r := strict.NewReader(file)
	top, ok := r.ParseRootSection(data)
	if !ok {
		return r.Err()
	}
	t.Name = readName(top, "name", namePattern)
	if m, ok := top.Subsection("mgmt"); ok {
		readManagement(m, t)
	} else {
		top.AddProblem("mgmt", "is missing; write mgmt: {network: tidegate, ipv4-subnet: 10.250.0.0/24, ipv4-gw: 10.250.0.254}")
	}
	if s, ok := top.Subsection("topology"); ok {
		readNodes(s, t)
		readLinks(s, t)
		s.RejectUnknownKeys()
	} else {
		top.AddProblem("topology", "is missing; it holds nodes and links")
	}
	top.RejectUnknownKeys()
	return r.Err()
}

// readName returns the value of a required key, and records a problem if it does not match the
// pattern.
func readName(s *strict.Section, key, pattern string) string {
	text := s.Text(key)
	if !regexp.MustCompile(pattern).MatchString(text) {
		s.AddProblem(key, "%q is not a valid name; it must match %s", text, pattern)
	}
	return text
}

func readManagement(s *strict.Section, t *Topology) {
	s.Text("network") // accept the key, which names Docker's network
	var err error
	if t.Management, err = netip.ParsePrefix(s.Text("ipv4-subnet")); err != nil || !t.Management.Addr().Is4() {
		s.AddProblem("ipv4-subnet", "must be an IPv4 network such as 10.250.0.0/24")
	}
	if t.Gateway, err = netip.ParseAddr(s.Text("ipv4-gw")); err != nil || !t.Management.Contains(t.Gateway) {
		s.AddProblem("ipv4-gw", "must be an address in %s that no node uses; by default Docker would use the first address", t.Management)
	}
	s.RejectUnknownKeys()
}

func readNodes(s *strict.Section, t *Topology) {
	common := Spec{}
	if d, ok := s.Subsection("defaults"); ok {
		readNodeDefaults(d, &common)
	}
	if kinds, ok := s.Subsection("kinds"); ok {
		if d, ok := kinds.Subsection(kindLinux); ok {
			readNodeDefaults(d, &common)
		}
		if t.anyKind {
			ignoreRemainingKeys(kinds)
		}
		kinds.RejectUnknownKeys()
	}
	all, ok := s.Subsection("nodes")
	if !ok {
		s.AddProblem("nodes", "are missing; a lab needs at least one")
		return
	}
	taken := map[string]string{t.Gateway.String(): "the gateway"}
	for _, name := range all.UnreadKeys() {
		if !regexp.MustCompile(namePattern).MatchString(name) || name == ManagementLAN {
			all.AddProblem(name, "cannot be the name of a node; it must match %s and not be %s", namePattern, ManagementLAN)
		}
		n, ok := all.Subsection(name)
		if !ok {
			continue
		}
		spec := readNode(n, common, name, t)
		address := spec.Management.String()
		if other, twice := taken[address]; twice && spec.Management.IsValid() {
			n.AddProblem("mgmt-ipv4", "%s is already used by %s", address, other)
		}
		taken[address] = name
		t.Nodes = append(t.Nodes, spec)
	}
}

// kindLinux is containerlab's kind for plain Linux nodes, which can run the tidegate binary.
const kindLinux = "linux"

// readNodeDefaults reads the "defaults" or "kinds.linux" section, whose settings apply to all Linux
// nodes.
func readNodeDefaults(s *strict.Section, common *Spec) {
	readInheritableKeys(s, common, bindBase{})
	if len(common.Binds) > 0 {
		s.AddProblem("binds", "can be set only on individual nodes; move them there")
	}
	s.RejectUnknownKeys()
}

// ignoreRemainingKeys accepts and ignores the remaining keys of a section, which only containerlab
// interprets.
func ignoreRemainingKeys(s *strict.Section) {
	for _, key := range s.UnreadKeys() {
		s.Ignore(key)
	}
}

func readNode(s *strict.Section, common Spec, name string, t *Topology) Spec {
	spec := common
	spec.Name = name
	if kind := s.Text("kind"); t.anyKind && kind != "" && kind != kindLinux {
		spec = Spec{Name: name, Kind: kind}
		// If the file sets no address, Docker chooses one.
		spec.Management, _ = netip.ParseAddr(s.Text("mgmt-ipv4"))
		ignoreRemainingKeys(s)
		return spec
	}
	spec.Labels = maps.Clone(common.Labels)
	spec.Env, spec.Sysctls = slices.Clone(common.Env), slices.Clone(common.Sysctls)
	readInheritableKeys(s, &spec, bindBase{topology: t.Dir})
	var err error
	if spec.Management, err = netip.ParseAddr(s.Text("mgmt-ipv4")); err != nil || !t.Management.Contains(spec.Management) {
		s.AddProblem("mgmt-ipv4", "must be the node's address in %s", t.Management)
	}
	for _, line := range s.Texts("exec") {
		argv, err := splitCommandLine(line.Value)
		if err != nil || len(argv) == 0 {
			line.AddProblem("%q is not a valid command line: %v", line.Value, err)
			continue
		}
		spec.Exec = append(spec.Exec, argv)
	}
	for _, p := range s.Texts("ports") {
		port, err := parsePort(p.Value)
		if err != nil {
			p.AddProblem("%s", err)
		}
		spec.Ports = append(spec.Ports, port)
	}
	s.RejectUnknownKeys()
	return spec
}

// bindBase holds the directory against which relative bind sources are resolved.
type bindBase struct{ topology string }

// readInheritableKeys reads the keys that may appear both in the defaults and in a node. A node is
// read after the defaults, so its values take precedence.
func readInheritableKeys(s *strict.Section, spec *Spec, d bindBase) {
	if kind := s.Text("kind"); kind != "" && kind != kindLinux {
		s.AddProblem("kind", "%q cannot run here; the only kind is linux", kind)
	}
	for _, key := range containerOnlyKeys() {
		s.Ignore(key)
	}
	for key, to := range map[string]*[]string{"entrypoint": &spec.Entrypoint, "cmd": &spec.Cmd} {
		if text := s.Text(key); text != "" {
			argv, err := splitCommandLine(text)
			if err != nil {
				s.AddProblem(key, "%q is not a valid command line: %s", text, err)
			}
			*to = argv
		}
	}
	readStringMap(s, "env", `^[A-Za-z_][A-Za-z0-9_]*$`, func(key, value string) {
		spec.Env = append(spec.Env, key+"="+value) // the last duplicate wins
	})
	readStringMap(s, "sysctls", sysctlPattern, func(key, value string) {
		spec.Sysctls = append(spec.Sysctls, Sysctl{key, value})
	})
	readStringMap(s, "labels", `.`, func(key, value string) {
		if spec.Labels == nil {
			spec.Labels = map[string]string{}
		}
		spec.Labels[key] = value
	})
	for _, b := range s.Texts("binds") {
		bind, err := parseBind(b.Value, d.topology)
		if err != nil {
			b.AddProblem("%s", err)
		}
		spec.Binds = append(spec.Binds, bind)
	}
}

// readStringMap reads the mapping under key and calls the function put for each entry. It records a
// problem for each entry whose key does not match the pattern.
func readStringMap(s *strict.Section, key, pattern string, put func(key, value string)) {
	m, ok := s.Subsection(key)
	if !ok {
		return
	}
	for _, k := range m.UnreadKeys() {
		if !regexp.MustCompile(pattern).MatchString(k) {
			m.AddProblem(k, "cannot be set; the key must match %s", pattern)
		}
		put(k, m.Text(k))
	}
}

// parseBind parses SOURCE:TARGET with an optional suffix :ro or :rw. It resolves a relative SOURCE
// against dir, unless it starts with a containerlab directory variable.
func parseBind(text, dir string) (Bind, error) {
	parts := strings.Split(text, ":")
	if len(parts) == 3 && (parts[2] == "ro" || parts[2] == "rw") {
		parts = parts[:2]
	}
	if len(parts) != 2 || parts[0] == "" || !filepath.IsAbs(parts[1]) {
		return Bind{}, fmt.Errorf("%q is not SOURCE:TARGET or SOURCE:TARGET:ro, with an absolute TARGET", text)
	}
	b := Bind{Source: parts[0], Target: filepath.Clean(parts[1]), ReadOnly: strings.HasSuffix(text, ":ro")}
	if first := strings.Split(b.Target, "/")[1]; slices.Contains(reservedDirs(), first) || first == "" {
		return Bind{}, fmt.Errorf("%q hides a part of /%s, which nodes in namespaces share with the machine; bind to a directory of its own, e.g. /lab", text, first)
	}
	if !filepath.IsAbs(b.Source) && !strings.HasPrefix(b.Source, nodeDirVariable) && !strings.HasPrefix(b.Source, labDirVariable) {
		b.Source = filepath.Join(dir, b.Source)
	}
	return b, nil
}

// reservedDirs returns the top-level names that a bind must not hide: the directories that nodes
// share with the host, and the path of the tidegate binary.
func reservedDirs() []string {
	return []string{
		"bin", "boot", "dev", "etc", "home", "lib", "lib32", "lib64", "media", "mnt", "opt", "proc", "root", "run", "sbin", "srv", "sys",
		"tmp", "usr", "var", "tidegate",
	}
}

// parsePort parses a published port of the form ADDRESS:PORT:NODEPORT.
func parsePort(text string) (Port, error) {
	hostText, nodeText, ok := strings.CutLast(text, ":")
	if !ok {
		return Port{}, fmt.Errorf("%q is not ADDRESS:PORT:PORT, e.g. 127.0.0.1:17401:7400", text)
	}
	host, err := netip.ParseAddrPort(hostText)
	node, errNode := strconv.ParseUint(nodeText, 10, 16)
	malformed := err != nil || errNode != nil
	if malformed || host.Port() == 0 || node == 0 {
		return Port{}, fmt.Errorf("%q is not ADDRESS:PORT:PORT, e.g. 127.0.0.1:17401:7400", text)
	}
	return Port{Host: host, Node: uint16(node)}, nil
}

func readLinks(s *strict.Section, t *Topology) {
	taken := map[Endpoint]bool{}
	for _, l := range s.List("links") {
		ends := l.Texts("endpoints")
		if len(ends) != 2 {
			l.AddProblem("endpoints", `must list exactly two endpoints, e.g. ["edge1:eth1", "upstream:eth1"]`)
			l.RejectUnknownKeys()
			continue
		}
		var both [2]Endpoint
		for i, e := range ends {
			both[i] = readEndpoint(e, t)
			if taken[both[i]] {
				e.AddProblem("%s already has a link; use another interface", e.Value)
			}
			taken[both[i]] = true
		}
		if both[0].Node == both[1].Node {
			l.AddProblem("endpoints", "are both on %s; a link must connect two different nodes", both[0].Node)
		}
		l.RejectUnknownKeys()
		t.Links = append(t.Links, Link{both[0], both[1]})
	}
}

func readEndpoint(e strict.Item, t *Topology) Endpoint {
	node, port, _ := strings.Cut(e.Value, ":")
	if !slices.ContainsFunc(t.Nodes, func(n Spec) bool { return n.Name == node }) {
		names := make([]string, len(t.Nodes))
		for i, n := range t.Nodes {
			names[i] = n.Name
		}
		e.AddProblem("there is no node %q; the nodes are %s", node, strings.Join(names, ", "))
	}
	switch {
	case port == managementInterface:
		e.AddProblem("%s is the management interface; use eth1 or higher", port)
	case t.isNonLinuxNode(node): // other kinds have other naming rules
	case !regexp.MustCompile(interfacePattern).MatchString(port):
		e.AddProblem("%q is not NODE:INTERFACE, e.g. edge1:eth1", e.Value)
	}
	return Endpoint{node, port}
}

// isNonLinuxNode reports whether the named node is of a kind other than "linux".
func (t *Topology) isNonLinuxNode(node string) bool {
	return slices.ContainsFunc(t.Nodes, func(n Spec) bool { return n.Name == node && n.Kind != "" })
}

// splitCommandLine splits a command line at white space as containerlab does. Single or double
// quotes group words. It rejects an unquoted $, backslash or backquote, because no shell interprets
// them.
func splitCommandLine(line string) ([]string, error) {
	var out []string
	var b strings.Builder
	var quote rune
	open := false // a word has begun
	for _, c := range line {
		switch {
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			b.WriteRune(c)
		case strings.ContainsRune(`'"`, c):
			quote = c
			open = true
		case strings.ContainsRune("$\\`", c):
			return nil, fmt.Errorf("%q is not supported, because the command is not run by a shell", c)
		case unicode.IsSpace(c):
			if open {
				out = append(out, b.String())
			}
			b.Reset()
			open = false
		default:
			b.WriteRune(c)
			open = true
		}
	}
	if quote != 0 {
		return nil, fmt.Errorf("a quote (%c) is not closed", quote)
	}
	if open {
		out = append(out, b.String())
	}
	return out, nil
}
