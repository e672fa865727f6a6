package strict

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Section gives access to one YAML mapping. The caller reads its keys one by one, and then calls
// the method RejectUnknownKeys, which reports the unread keys as unknown.
type Section struct {
	r     *Reader
	path  string
	node  *yaml.Node
	pairs []Pair // in file order
	known []string
}

// ParseRootSection parses data, which must be a single YAML document that holds a mapping, and returns that
// mapping as a Section. Otherwise it records a problem and returns false.
func (r *Reader) ParseRootSection(data []byte) (*Section, bool) {
	docs := r.Documents(data)
	switch {
	case len(r.problems) > 0:
		return nil, false
	case len(docs) == 0:
		r.AddProblem(nil, "", "the file is empty")
		return nil, false
	case len(docs) > 1:
		r.AddProblem(docs[1], "", "a second document begins here; put all keys in one document, without the --- separator")
		return nil, false
	}
	return r.Section(docs[0], "")
}

// Section returns a Section for the mapping n, whose key path is path. If n is not a mapping, it
// records a problem and returns false.
func (r *Reader) Section(n *yaml.Node, path string) (*Section, bool) {
	pairs, ok := r.Pairs(n, path)
	return &Section{r: r, path: path, node: n, pairs: pairs}, ok
}

// consume marks key as known and returns its entry. It returns false if the key is absent or null.
func (s *Section) consume(key string) (Pair, bool) {
	s.known = append(s.known, key)
	i := slices.IndexFunc(s.pairs, func(p Pair) bool { return p.Key.Value == key })
	if i < 0 || IsNull(s.pairs[i].Value) {
		return Pair{}, false
	}
	return s.pairs[i], true
}

// Has reports whether key has a value other than a null, an empty text or an empty list.
func (s *Section) Has(key string) bool {
	_, n := lookupKey(s.node, key)
	return n != nil && (n.Kind == yaml.MappingNode || len(n.Content) > 0 || textOf(n) != "")
}

// KeepOnly makes the section ignore all keys but the given ones.
func (s *Section) KeepOnly(keys ...string) {
	s.pairs = slices.DeleteFunc(s.pairs, func(p Pair) bool { return !slices.Contains(keys, p.Key.Value) })
}

// Text returns the scalar value of key as it is written. It returns "" if the key is absent, and
// also records a problem if the value is not a scalar.
func (s *Section) Text(key string) string {
	p, ok := s.consume(key)
	if ok && p.Value.Kind != yaml.ScalarNode {
		s.r.AddProblem(p.Value, p.Path, "must be a single value, but is %s", DescribeNodeType(p.Value))
		return ""
	}
	if !ok {
		return ""
	}
	return p.Value.Value
}

// DecodeKey decodes the value of a key into the destination out, like Reader.DecodeNode. If the key is absent,
// the destination is not modified.
func (s *Section) DecodeKey(key string, out any) {
	if p, ok := s.consume(key); ok {
		s.r.DecodeNode(p.Value, p.Path, out)
	}
}

// Position returns the position at which the section starts, as FILE:LINE:COLUMN.
func (s *Section) Position() string {
	return Problem{File: s.r.file, Line: s.node.Line, Column: s.node.Column}.Position()
}

// Ignore marks key as known without reading its value.
func (s *Section) Ignore(key string) { s.consume(key) }

// Item is one scalar in a list, with its position for reporting problems.
type Item struct {
	Value string

	r    *Reader
	node *yaml.Node
	path string
}

// AddProblem records a problem at the item's position.
func (t Item) AddProblem(format string, args ...any) { t.r.AddProblem(t.node, t.path, format, args...) }

// Texts returns the list of scalars under key, or nil if the key is absent. It records a problem
// for each entry that is not a scalar.
func (s *Section) Texts(key string) []Item {
	p, ok := s.consume(key)
	if !ok {
		return nil
	}
	var out []Item
	for i, n := range Items(p.Value) {
		path := fmt.Sprintf("%s[%d]", p.Path, i)
		if n.Kind != yaml.ScalarNode {
			s.r.AddProblem(n, path, "must be a single value, but is %s", DescribeNodeType(n))
			continue
		}
		out = append(out, Item{Value: n.Value, r: s.r, node: n, path: path})
	}
	return out
}

// AddProblem records a problem at the value of key, which may be a path such as "members[1].id". If
// the key is empty or missing, the problem is at the start of the enclosing mapping.
func (s *Section) AddProblem(key, format string, args ...any) {
	_, at := lookupKey(s.node, key)
	if at == nil {
		_, at = followPath(s.node, key)
	}
	s.r.AddProblem(at, strings.Trim(s.path+"."+key, "."), format, args...)
}

// Subsection returns the mapping under key as a Section. It returns false if the key is absent, and also
// records a problem if the value is not a mapping.
func (s *Section) Subsection(key string) (*Section, bool) {
	p, ok := s.consume(key)
	if !ok {
		return nil, false
	}
	return s.r.Section(p.Value, p.Path)
}

// List returns a Section for each mapping in the list under key, or nil if the key is absent.
func (s *Section) List(key string) []*Section {
	p, ok := s.consume(key)
	if !ok {
		return nil
	}
	var out []*Section
	for i, n := range Items(p.Value) {
		if sub, ok := s.r.Section(n, fmt.Sprintf("%s[%d]", p.Path, i)); ok {
			out = append(out, sub)
		}
	}
	return out
}

// UnreadEntries returns the entries that have not been read yet, in file order.
func (s *Section) UnreadEntries() []Pair {
	return slices.DeleteFunc(slices.Clone(s.pairs), func(p Pair) bool { return slices.Contains(s.known, p.Key.Value) })
}

// UnreadKeys returns the keys that have not been read yet, in file order.
func (s *Section) UnreadKeys() []string {
	var out []string
	for _, p := range s.UnreadEntries() {
		out = append(out, p.Key.Value)
	}
	return out
}

// RejectUnknownKeys records an "unknown key" problem for each key that has not been read. It does nothing if s
// is nil.
func (s *Section) RejectUnknownKeys() {
	if s == nil {
		return
	}
	for _, p := range s.UnreadEntries() {
		s.r.AddUnknownKeyProblem(p, s.known)
	}
}
