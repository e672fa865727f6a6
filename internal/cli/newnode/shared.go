package newnode

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// sharedSettings holds the sections that every new node's config file gets, and the files that they
// refer to.
type sharedSettings struct {
	sections *yaml.Node // a mapping, or nil
	timing   string     // the value of cluster.timing
	// files holds the content of each file, by its path in a node's directory.
	files map[string][]byte
	// collectorURL is the value of flows.collector.url if each node must get its own, or nil.
	collectorURL *yaml.Node
}

// ReadSettings gives the new nodes the settings in a file, which has the format of a config file
// without the keys that identify a node.
func (p *ClusterSpec) ReadSettings(file string) error {
	top, err := readMapping(file)
	if err != nil {
		return err
	}
	p.shared.timing = take(top, "cluster", "timing")
	for _, key := range []string{"node", "data_dir", "api", "tls", "bgp", "cluster"} {
		if n := lookup(top, key); n != nil && (key != "cluster" || len(n.Content) > 0) {
			return fmt.Errorf("%s:%d: init writes %s itself, from its flags; remove it", file, n.Line, key)
		}
	}
	take(top, "cluster")
	if !p.Probes && lookup(top, "probes") != nil {
		return fmt.Errorf("both --probes and %s set probes; remove one of them", file)
	}
	return p.shared.adopt(top, filepath.Dir(file))
}

// inheritSettings gives the new nodes the settings of the local node that must be equal on all nodes.
func (p *ClusterSpec) inheritSettings() error {
	top, err := readMapping(p.ConfigFile())
	if err != nil {
		return err
	}
	p.shared.timing = take(top, "cluster", "timing")
	take(top, "mail", "ehlo") // It is the name of the machine.
	kept := &yaml.Node{Kind: yaml.MappingNode}
	for pair := range slices.Chunk(top.Content, 2) {
		if slices.Contains([]string{"secrets", "alerts", "mail", "flows", "snmp", "gnmi", "counters", "history", "limits"}, pair[0].Value) {
			kept.Content = append(kept.Content, pair...)
		}
	}
	if n := lookup(kept, "flows", "collector", "url"); n != nil && isLoopbackURL(n.Value) {
		if p.shared.collectorURL = n; len(p.Exporters) == 0 {
			take(kept, "flows") // The new nodes get no collector, and cannot reach this one.
		}
	}
	return p.shared.adopt(kept, p.Dir)
}

func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	address, _ := netip.ParseAddr(u.Hostname()) // A name is no loopback address.
	return address.IsLoopback() || u.Hostname() == "localhost"
}

// readMapping parses a YAML file whose top level is a mapping, with its aliases expanded.
func readMapping(file string) (*yaml.Node, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	r := strict.NewReader(file)
	docs := r.Documents(data)
	switch {
	case r.Err() != nil:
		return nil, r.Err()
	case len(docs) == 0:
		return &yaml.Node{Kind: yaml.MappingNode}, nil
	case len(docs) > 1 || docs[0].Kind != yaml.MappingNode:
		return nil, fmt.Errorf("%s is not one YAML mapping; write sections of the config file, such as alerts and mail", file)
	}
	return docs[0], nil
}

// lookup returns the value at a path of keys below n, or nil.
func lookup(n *yaml.Node, path ...string) *yaml.Node {
	if n == nil || len(path) == 0 {
		return n
	}
	if i := indexOfKey(n, path[0]); i >= 0 {
		return lookup(n.Content[i+1], path[1:]...)
	}
	return nil
}

func indexOfKey(n *yaml.Node, key string) int {
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return i
		}
	}
	return -1
}

// take removes the key at a path below n, and returns the text of its value.
func take(n *yaml.Node, path ...string) string {
	parent := lookup(n, path[:len(path)-1]...)
	i := indexOfKey(parent, path[len(path)-1])
	if i < 0 {
		return ""
	}
	value := parent.Content[i+1].Value
	parent.Content = slices.Delete(parent.Content, i, i+2)
	return value
}

// adopt stores the sections, and reads the files that they name relative to dir. It rewrites the
// paths to those of the copies.
func (s *sharedSettings) adopt(sections *yaml.Node, dir string) error {
	sections.Style = 0 // The sections are appended to a file in block style.
	s.sections, s.files = sections, map[string][]byte{}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	done := map[*yaml.Node]bool{nil: true} // With aliases, a value can appear twice.
	for key, n := range pathValues(sections) {
		if done[n] || n.Value == "" || n.ShortTag() == "!!null" {
			continue
		}
		done[n] = true
		source := strict.ResolvePath(dir, n.Value)
		if n.Value, err = filepath.Rel(dir, source); err != nil || !filepath.IsLocal(n.Value) {
			n.Value = filepath.Join("files", source)
		}
		if err := s.readFiles(source, n.Value); err != nil {
			return fmt.Errorf("cannot copy the file of %s: %w", key, err)
		}
	}
	return nil
}

// pathValues returns the values below sections that name files, by their key. Some are nil.
func pathValues(sections *yaml.Node) map[string]*yaml.Node {
	out := map[string]*yaml.Node{}
	add := func(prefix string, parent *yaml.Node, keys ...string) {
		for _, key := range keys {
			out[prefix+key] = lookup(parent, strings.Split(key, ".")...)
		}
	}
	gnmi := []string{"gnmi.ca", "gnmi.cert", "gnmi.key"}
	add("", sections, append(gnmi, "mail.ca", "mail.templates", "desk.cert", "desk.key")...)
	if routers := lookup(sections, "counters", "routers"); routers != nil {
		for i, router := range strict.Items(routers) {
			add(fmt.Sprintf("counters.routers[%d].", i), router, gnmi...)
		}
	}
	if secrets := lookup(sections, "secrets"); secrets != nil && secrets.Kind == yaml.MappingNode {
		for pair := range slices.Chunk(secrets.Content, 2) {
			out["secrets."+pair[0].Value] = pair[1]
		}
	}
	return out
}

// readFiles reads a file, or all files below a directory, for the path target in a node's directory.
func (s *sharedSettings) readFiles(source, target string) error {
	if top, _, _ := strings.Cut(filepath.ToSlash(target), "/"); top == "tls" || top == detectorDir {
		if slices.Contains([]string{"ca.pem", "cert.pem", "key.pem"}, filepath.Base(target)) {
			return nil // Each node has its own.
		}
	}
	if info, err := os.Stat(source); err != nil || !info.IsDir() {
		s.files[target], err = os.ReadFile(source)
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			return pathErr.Err // The operator may have written a secret in place of its path.
		}
		return err
	}
	entries, err := os.ReadDir(source)
	for _, e := range entries {
		if err == nil && !strings.HasPrefix(e.Name(), ".") {
			err = s.readFiles(filepath.Join(source, e.Name()), filepath.Join(target, e.Name()))
		}
	}
	return err
}

// has reports whether the shared settings contain a section, which then replaces init's own.
func (s *sharedSettings) has(key string) bool { return lookup(s.sections, key) != nil }

// text returns the sections for a node whose own collector has the given URL.
func (s *sharedSettings) text(collectorURL string) (string, error) {
	if s.sections == nil || len(s.sections.Content) == 0 {
		return "", nil
	}
	if s.collectorURL != nil {
		s.collectorURL.Value = collectorURL
	}
	data, err := yaml.Marshal(s.sections)
	return string(data), err
}

// writeFiles copies the files into a node's directory.
func (s *sharedSettings) writeFiles(own fileOwner, dir string) error {
	for path, data := range s.files {
		if err := own.putFile(dir, path, data); err != nil {
			return err
		}
	}
	return nil
}
