package strict

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// MaxSize is the size limit in octets for a file, or for all files of a directory together. It is
// ten times the size of the documents for 20,000 customers.
const MaxSize = 128 << 20

// isControl reports whether c is a control character other than tab, CR, LF and NEL (U+0085).
func isControl(c rune) bool {
	asciiControl := c < ' ' && !strings.ContainsRune("\t\r\n", c)
	highControl := c >= 0x7f && c < 0xa0 && c != 0x85
	return asciiControl || highControl
}

// Documents parses YAML or JSON in UTF-8 or UTF-16, and returns the root nodes of the non-empty
// documents. It expands aliases and merge keys.
func (r *Reader) Documents(data []byte) []*yaml.Node {
	if len(data) > MaxSize {
		r.AddProblem(nil, "", "the file has %d bytes, but the limit is %d MiB; split it", len(data), MaxSize>>20)
		return nil
	}
	data = DecodeUnicode(data)
	for i := 0; i < len(data); {
		c, size := utf8.DecodeRune(data[i:])
		switch {
		case c == utf8.RuneError && (size == 1 || i+size == len(data)):
			// Invalid UTF-8, or truncated UTF-16.
			r.AddProblem(r.positionAt(data, i), "", "this is not UTF-8 text (it may be Windows-1252 or a binary format); save it as UTF-8")
			return nil
		case isControl(c):
			r.AddProblem(r.positionAt(data, i), "", "unexpected control character (%U); remove it, or save the file as plain text", c)
			return nil
		}
		i += size
	}
	docs, ok := parseJSON(data)
	if !ok {
		docs = r.parseYAML(data)
	}
	var out []*yaml.Node
	for _, d := range docs {
		d = r.normalize(d)
		if !IsNull(d) {
			out = append(out, d)
		}
	}
	return out
}

// positionAt returns a node that holds only the line and column of the given byte offset in data,
// for reporting a problem.
func (r *Reader) positionAt(data []byte, at int) *yaml.Node {
	begin := bytes.LastIndexByte(data[:at], '\n') + 1
	return &yaml.Node{Line: r.lineOffset + 1 + bytes.Count(data[:begin], []byte("\n")), Column: 1 + utf8.RuneCount(data[begin:at])}
}

func (r *Reader) parseYAML(data []byte) []*yaml.Node {
	if bytes.Contains(data, []byte("%YAML")) {
		// The library accepts only YAML 1.1. Version 1.2 differs in how scalars are typed, and this
		// package determines their types itself.
		data = regexp.MustCompile(`(?m)^(%YAML[ \t]+1\.)2\b`).ReplaceAll(data, []byte("${1}1"))
	}
	// Allow duplicate keys here, because Reader.Pairs reports them more clearly.
	loader, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithUniqueKeys(false))
	var out []*yaml.Node
	for err == nil {
		n := &yaml.Node{}
		if err = loader.Load(n); err == nil && len(n.Content) > 0 {
			out = append(out, n.Content[0])
		}
	}
	if !errors.Is(err, io.EOF) {
		r.addSyntaxProblem(data, err)
	}
	return out
}

// badWhitespacePattern returns a pattern that matches a tab used for indentation, and look-alikes
// of a space, such as a no-break space, where YAML needs a real one.
func badWhitespacePattern() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^ *\t|(?:^|[\s:,\[{-])[\x{a0}\x{2000}-\x{200b}\x{202f}\x{2060}\x{3000}\x{feff}]`)
}

// addSyntaxProblem records a YAML syntax error, with a hint about its likely cause.
func (r *Reader) addSyntaxProblem(data []byte, err error) {
	problem, at := strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), "yaml: ")), " "), &yaml.Node{}
	if e, ok := errors.AsType[*yaml.LoadError](err); ok {
		problem = e.Message
		at.Line = e.Mark.Line
		at.Column = max(0, e.Mark.Column)
	}
	before := data // text through the line with the error
	for i, line := 0, 0; i < len(data) && at.Line > 0; i++ {
		if data[i] == '\n' {
			line++
			if line == at.Line {
				before = data[:i]
				break
			}
		}
	}
	if at.Line > 0 {
		at.Line += r.lineOffset
	}
	fix := "check the indentation, and that the file is complete"
	for _, known := range []struct{ message, fix string }{
		{"mapping values are not allowed", "quote values that contain a colon, and check the indentation"},
		{"cannot start any token", "quote values that begin with this character"},
		{"escape", `write \\ for a backslash, or put the text in single quotes`},
		{"expected ':'", "write KEY: VALUE, with a space after the colon"},
	} {
		if strings.Contains(problem, known.message) {
			fix = known.fix
		}
	}
	if all := badWhitespacePattern().FindAllIndex(before, -1); len(all) > 0 {
		last := all[len(all)-1]
		at = r.positionAt(data, last[0])
		fix = "this line has a no-break space or similar character: use an ordinary space"
		if bytes.HasSuffix(before[last[0]:last[1]], []byte("\t")) {
			fix = "this line begins with a tab: indent with spaces"
		}
	}
	r.AddProblem(at, "", "this is not valid YAML: %s; %s", problem, fix)
}

// normalize expands the aliases and merge keys (<<) in a tree, trims block scalars, and reports
// unsupported tags. It also makes the line numbers relative to the whole file.
func (r *Reader) normalize(top *yaml.Node) *yaml.Node {
	// Limit the number of values that aliases may add, because a short file could otherwise expand
	// beyond any memory.
	const most = 1_000_000
	sizes, added := map[*yaml.Node]int{}, 0
	var walk func(n *yaml.Node) (*yaml.Node, int)
	walk = func(n *yaml.Node) (*yaml.Node, int) {
		n.Line += r.lineOffset
		if n.Kind == yaml.AliasNode {
			size, done := sizes[n.Alias]
			if before := added; !done || added+size > most {
				added = most
				if before < most { // report the problem only once
					r.AddProblem(n, "", "this alias is recursive or expands to too many values; write the value out")
				}
				return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Line: n.Line, Column: n.Column}, 1
			}
			added += size
			return n.Alias, size
		}
		if n.Style&yaml.TaggedStyle != 0 && !slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!timestamp"}, n.Tag) {
			r.AddProblem(n, "", "the tag %s is not supported; remove it", n.Tag)
		}
		size := 1
		for i, c := range n.Content {
			child, s := walk(c)
			if child.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
				child.Value = blockText(n.Content[max(i-1, 0)].Value, child.Value)
			}
			n.Content[i] = child
			size += s
		}
		if n.Kind == yaml.MappingNode {
			expandMergeKeys(n)
		}
		if n.Anchor != "" {
			sizes[n] = size
		}
		return n, size
	}
	out, _ := walk(top)
	return out
}

// blockText returns the value of a block scalar (| or >) for the given key. For most keys, that is
// the text without trailing line breaks.
func blockText(key, text string) string {
	switch key {
	case "when": // Stored conditions include the line break, and must not appear to have changed.
		return text
	case "note": // notes are stored as one line
		return strings.Join(strings.Fields(text), " ")
	}
	return strings.TrimRight(text, "\n")
}

// expandMergeKeys replaces each merge key (<<) in a mapping with the entries that it refers to.
// Keys that the mapping already has take precedence.
func expandMergeKeys(n *yaml.Node) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Tag != "!!merge" {
			continue
		}
		from := Items(n.Content[i+1])
		n.Content = slices.Delete(n.Content, i, i+2)
		i -= 2
		for _, m := range from {
			for j := 0; m.Kind == yaml.MappingNode && j+1 < len(m.Content); j += 2 {
				if key, _ := lookupKey(n, m.Content[j].Value); key == nil {
					n.Content = append(n.Content, m.Content[j], m.Content[j+1])
				}
			}
		}
	}
}

// looksLikeJSON reports whether the first character of text after white space is { or [.
func looksLikeJSON(text []byte) bool {
	text = bytes.TrimLeft(text, " \t\r\n")
	return len(text) > 0 && (text[0] == '{' || text[0] == '[')
}

// parseJSON parses one or more consecutive JSON values into YAML nodes. It returns false if data is
// not JSON. The YAML parser cannot be used, because it rejects some JSON escapes and consecutive
// values.
func parseJSON(data []byte) ([]*yaml.Node, bool) {
	if !looksLikeJSON(data) {
		return nil, false
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	line, column := 1, 1 // position of data[counted]
	counted := 0
	var value func(depth int) (*yaml.Node, error)
	value = func(depth int) (*yaml.Node, error) {
		at := int(d.InputOffset())
		at += len(data[at:]) - len(bytes.TrimLeft(data[at:], " \t\r\n,:"))
		passed := data[counted:at] // avoids rescanning a long line
		if end := bytes.LastIndexByte(passed, '\n'); end >= 0 {
			line, column = line+bytes.Count(passed, []byte("\n")), 1
			passed = passed[end+1:]
		}
		column += utf8.RuneCount(passed)
		counted = at
		n := &yaml.Node{Kind: yaml.ScalarNode, Line: line, Column: column}
		token, err := d.Token()
		if depth > 1000 {
			err = errors.New("too deep")
		}
		if err != nil {
			return nil, err
		}
		switch t := token.(type) {
		case json.Delim:
			n.Kind = yaml.SequenceNode
			if t == '{' {
				n.Kind = yaml.MappingNode
			}
			for d.More() {
				child, err := value(depth + 1)
				if err != nil {
					return nil, err
				}
				n.Content = append(n.Content, child)
			}
			_, err = d.Token()
		case string:
			n.Tag, n.Value = "!!str", t
		case json.Number:
			n.Tag, n.Value = "!!float", string(t)
		case bool:
			n.Tag, n.Value = "!!bool", map[bool]string{true: "true", false: "false"}[t]
		default:
			n.Tag, n.Value = "!!null", "null"
		}
		return n, err
	}
	var out []*yaml.Node
	for end := len(bytes.TrimRight(data, " \t\r\n")); int(d.InputOffset()) < end; {
		n, err := value(0)
		if err != nil {
			return nil, false
		}
		out = append(out, n)
	}
	return out, true
}
