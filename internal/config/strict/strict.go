// Package strict decodes hand-written YAML and JSON files: documents, node configurations, policy
// test cases, lab topologies and scenarios. A Reader collects all problems of a file in one pass,
// each with its line, column, key and a suggested fix. Unknown keys are errors, because a misspelt
// key would otherwise be ignored.
//
// The package knows no file's schema. Callers decode into structs with tags (as internal/node does;
// see DecodeNode), read keys from a Section one by one, or follow protobuf descriptors (package manifest).
// Package internal/config/spelling defines the syntax of single values.
package strict

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Problem describes one error in a file: its position, and a text that explains the error and how
// to fix it.
type Problem struct {
	File   string
	Line   int // 1-based; 0 for the whole file
	Column int // 1-based; 0 for the whole line
	// Key is the key path, for example "cluster.members[1].raft". It is empty if the problem
	// concerns no key.
	Key  string
	Text string
}

// Position returns the position as FILE:LINE:COLUMN, the form that editors recognise. It omits an
// unknown line or column.
func (p Problem) Position() string {
	out := p.File
	for _, n := range []int{p.Line, p.Column} {
		if n == 0 {
			break
		}
		out += fmt.Sprintf(":%d", n)
	}
	return out
}

// Error formats the problem as "PLACE: KEY: TEXT", omitting empty parts.
func (p Problem) Error() string {
	parts := []string{p.Position(), p.Key, p.Text}
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), ": ")
}

// Error holds all problems that were found, ordered by file and line.
type Error struct{ Problems []Problem }

// Error returns one line of text for each problem.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.Error()
	}
	return strings.Join(lines, "\n")
}

// maxProblems limits the number of problems that a Reader collects. A longer list would not help
// the user.
const maxProblems = 100

// Reader parses one file and collects the problems in it.
type Reader struct {
	// Parsers holds the parsers that struct tags may name; see DecodeNode.
	Parsers map[string]Parser

	file       string
	lineOffset int // number of lines before this part
	problems   []Problem
}

// NewReader returns a Reader that reports problems under the given file name.
func NewReader(file string) *Reader { return &Reader{file: file} }

// Reader returns a Reader for f. If f is a part of a file, line numbers refer to the whole file.
func (f File) Reader() *Reader { return &Reader{file: f.Name, lineOffset: f.lineOffset} }

// MergeProblems appends the problems that other Readers found in parts of the same file, up to maxProblems in
// total.
func (r *Reader) MergeProblems(parts ...*Reader) {
	for _, p := range parts {
		r.problems = append(r.problems, p.problems[:min(len(p.problems), maxProblems-len(r.problems))]...)
	}
}

// AddProblem records a problem at node n under the given key path. If n is nil, the problem concerns
// the whole file.
func (r *Reader) AddProblem(n *yaml.Node, key, format string, args ...any) {
	p := Problem{File: r.file, Key: spelling.Short(key), Text: fmt.Sprintf(format, args...)}
	if n != nil {
		p.Line, p.Column = n.Line, n.Column
	}
	if len(r.problems) < maxProblems {
		r.problems = append(r.problems, p)
	}
}

// RecordIfError records err as a problem at node n, unless err is nil. It reports whether err is non-nil.
func (r *Reader) RecordIfError(n *yaml.Node, key string, err error) bool {
	if err != nil {
		r.AddProblem(n, key, "%v", err)
	}
	return err != nil
}

// Err returns an *Error with the problems found so far, sorted by line, or nil if there are none.
func (r *Reader) Err() error {
	if len(r.problems) == 0 {
		return nil
	}
	slices.SortStableFunc(r.problems, func(a, b Problem) int { return a.Line - b.Line })
	return &Error{Problems: r.problems}
}

// Pair is a key and its value in a YAML mapping.
type Pair struct {
	Key, Value *yaml.Node
	Path       string // full key path from the top level
}

// Pairs returns the entries of the mapping n, whose key path is path. It records a problem for each
// duplicate or non-scalar key, and omits that entry. If n is not a mapping, it records a problem
// and returns false.
func (r *Reader) Pairs(n *yaml.Node, path string) ([]Pair, bool) {
	if n.Kind != yaml.MappingNode {
		r.AddProblem(n, path, "must be a mapping, but is %s; write KEY: VALUE", DescribeNodeType(n))
		return nil, false
	}
	out := make([]Pair, 0, len(n.Content)/2)
	first := make(map[string]int, len(n.Content)/2)
	for i := 0; i+1 < len(n.Content); i += 2 {
		k := n.Content[i]
		p := Pair{Key: k, Value: n.Content[i+1], Path: strings.TrimPrefix(path+"."+k.Value, ".")}
		line, twice := first[k.Value]
		switch {
		case k.Kind != yaml.ScalarNode:
			r.AddProblem(k, path, "a key must be a single word, but this is %s", DescribeNodeType(k))
		case twice:
			r.AddProblem(k, p.Path, "duplicate key, first on line %d; remove one of them, or separate documents with ---", line)
		default:
			first[k.Value] = k.Line
			out = append(out, p)
		}
	}
	return out, true
}

// AddUnknownKeyProblem records an "unknown key" problem for p. It suggests the most similar of the known keys,
// or lists them all.
func (r *Reader) AddUnknownKeyProblem(p Pair, known []string) {
	if len(r.problems) >= maxProblems {
		// Skip the costly search for a similar key, because a request may contain 100,000 unknown
		// keys.
		return
	}
	near := spelling.Nearest(p.Key.Value, known)
	switch {
	case badWhitespacePattern().MatchString(p.Key.Value):
		r.AddProblem(p.Key, p.Path, "unknown key: it contains a no-break space or similar character; use an ordinary space")
	case near != "":
		r.AddProblem(p.Key, p.Path, "unknown key; did you mean %q?", near)
	default:
		r.AddProblem(p.Key, p.Path, "unknown key; valid keys: %s", strings.Join(known, ", "))
	}
}

// Items returns the entries of a list. It treats any other node as a list with one entry.
func Items(n *yaml.Node) []*yaml.Node {
	if n.Kind == yaml.SequenceNode {
		return n.Content
	}
	return []*yaml.Node{n}
}

// IsNull reports whether n is a YAML null, either explicit or an empty value.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// DescribeNodeType returns a phrase for the type of a node, such as "a list", for error messages. It never
// includes the value, which may be a secret.
func DescribeNodeType(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case IsNull(n):
		return "an empty value"
	case badWhitespacePattern().MatchString(n.Value):
		return "a single value that contains a no-break space or similar character instead of an ordinary space"
	}
	return "a single value"
}

// lookupKey returns the nodes of a key and its value in the mapping n, or nil if the key is absent.
func lookupKey(n *yaml.Node, key string) (k, v *yaml.Node) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i], n.Content[i+1]
		}
	}
	return nil, nil
}

// FindNode returns the key or list entry at a path such as "links[3].prefix". If the path does not
// exist, it returns the last node that it found along the path.
func FindNode(n *yaml.Node, path string) *yaml.Node {
	at, _ := followPath(n, path)
	return at
}

// followPath returns the node that FindNode returns, and its value. For a list entry, they are the
// same.
func followPath(n *yaml.Node, path string) (at, value *yaml.Node) {
	at = n
	for step := range strings.FieldsFuncSeq(path, func(c rune) bool { return strings.ContainsRune(".[]", c) }) {
		if n.Kind == yaml.SequenceNode {
			i, err := strconv.Atoi(step)
			if err != nil || i >= len(n.Content) {
				break
			}
			n = n.Content[i]
			at = n
			continue
		}
		key, next := lookupKey(n, step)
		if key == nil {
			break
		}
		at, n = key, next
	}
	return at, n
}
