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
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxSize is how long a file, or all files of a directory together, may be, in octets: ten times what 20,000 customers take.
const MaxSize = 128 << 20

// Decode returns a text that was saved in UTF-16, or with a byte-order mark, as plain UTF-8. What is neither comes back as it is.
func Decode(data []byte) []byte {
	if text, ok := bytes.CutPrefix(data, []byte("\xef\xbb\xbf")); ok {
		return text
	}
	if len(data) > 1 && (data[0] == 0) != (data[1] == 0) { // UTF-16 without its mark, since no text begins with a zero
		mark := []byte{0xff, 0xfe}
		if data[0] == 0 {
			slices.Reverse(mark)
		}
		data = append(mark, data...)
	}
	out, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return data
	}
	return out
}

// Secret returns the text of a file that holds a secret, without the line end that editors put there. A secret may be random octets:
// what is no text stays as it is, and so does what has no byte-order mark and would be more than Latin letters in UTF-16.
func Secret(data []byte) string {
	text, most := string(Decode(data)), rune(0xff)
	for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
		if bytes.HasPrefix(data, []byte(mark)) {
			most = utf8.MaxRune
		}
	}
	if strings.ContainsFunc(text, func(c rune) bool { return c == utf8.RuneError || c > most || isControl(c) }) {
		text = string(data)
	}
	return strings.TrimRight(text, "\r\n")
}

// isControl reports whether a character has no place in a text.
func isControl(c rune) bool {
	asciiControl := c < ' ' && !strings.ContainsRune("\t\r\n", c)
	highControl := c >= 0x7f && c < 0xa0 && c != 0x85
	return asciiControl || highControl
}

// Documents parses YAML or JSON, in UTF-8 or UTF-16, and returns the documents that are not empty. Aliases and merge keys are
// replaced by what they stand for.
func (r *Reader) Documents(data []byte) []*yaml.Node {
	if len(data) > MaxSize {
		r.Problem(nil, "", "the file has %d octets, the most is %d MiB; split it", len(data), MaxSize>>20)
		return nil
	}
	data = withoutInnerMarks(Decode(data))
	for i := 0; i < len(data); {
		c, size := utf8.DecodeRune(data[i:])
		switch {
		case c == utf8.RuneError && (size == 1 || i+size == len(data)): // or the half of a character at the end of UTF-16
			r.Problem(r.place(data, i), "", "this is not UTF-8 text, but perhaps Windows-1252 or a file of another program; save it as UTF-8")
			return nil
		case isControl(c):
			r.Problem(r.place(data, i), "", "there is a control character (%U), as in no text; remove it, or save the file as text", c)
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
		if d = r.plain(d); !IsNull(d) {
			out = append(out, d)
		}
	}
	return out
}

// place is a node for an offset in a text.
func (r *Reader) place(data []byte, at int) *yaml.Node {
	begin := bytes.LastIndexByte(data[:at], '\n') + 1
	return &yaml.Node{Line: r.line + 1 + bytes.Count(data[:begin], []byte("\n")), Column: 1 + utf8.RuneCount(data[begin:at])}
}

func (r *Reader) parseYAML(data []byte) []*yaml.Node {
	if bytes.Contains(data, []byte("%YAML")) { // the library accepts only 1.1; the versions differ in how scalars are typed, which we do ourselves
		data = regexp.MustCompile(`(?m)^(%YAML[ \t]+1\.)2\b`).ReplaceAll(data, []byte("${1}1"))
	}
	loader, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithUniqueKeys(false)) // keys are compared here, with a better message
	var out []*yaml.Node
	for err == nil {
		n := &yaml.Node{}
		if err = loader.Load(n); err == nil && len(n.Content) > 0 {
			out = append(out, n.Content[0])
		}
	}
	if !errors.Is(err, io.EOF) {
		r.syntax(data, err)
	}
	return out
}

// odd finds characters that look like a space where one has a meaning, and are none; or a tab that indents.
func odd() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^ *\t|(?:^|[\s:,\[{-])[\x{a0}\x{2000}-\x{200b}\x{202f}\x{2060}\x{3000}\x{feff}]`)
}

// syntax adds a problem about a text that is no YAML, with its usual cause.
func (r *Reader) syntax(data []byte, err error) {
	problem, at := strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), "yaml: ")), " "), &yaml.Node{}
	if e, ok := errors.AsType[*yaml.LoadError](err); ok {
		problem = e.Message
		at.Line = e.Mark.Line
		at.Column = max(0, e.Mark.Column)
	}
	before := data // up to the end of the line with the error
	for i, line := 0, 0; i < len(data) && at.Line > 0; i++ {
		if data[i] == '\n' {
			if line++; line == at.Line {
				before = data[:i]
				break
			}
		}
	}
	if at.Line > 0 {
		at.Line += r.line
	}
	fix := "is the file complete, and the indentation right?"
	for _, known := range []struct{ message, fix string }{
		{"mapping values are not allowed", "put a text with a colon in quotes, and check the indentation"},
		{"cannot start any token", "put a text that begins with this character in quotes"},
		{"escape", `write \\ for a backslash, or put the text in single quotes`},
		{"expected ':'", "write KEY: VALUE, with a space behind the colon"},
	} {
		if strings.Contains(problem, known.message) {
			fix = known.fix
		}
	}
	if all := odd().FindAllIndex(before, -1); len(all) > 0 {
		last := all[len(all)-1]
		at = r.place(data, last[0])
		if fix = "there is a no-break space or the like in this line: write an ordinary space"; bytes.HasSuffix(before[last[0]:last[1]], []byte("\t")) {
			fix = "there is a tab at the begin of this line: indent by spaces"
		}
	}
	r.Problem(at, "", "this is not valid YAML: %s; %s", problem, fix)
}

// plain replaces aliases and merge keys (<<) by what they stand for, and the tags of YAML itself by nothing. Lines are then those of the
// whole file.
func (r *Reader) plain(top *yaml.Node) *yaml.Node {
	const most = 1_000_000 // values that aliases may add: a short file could stand for more than any memory holds
	sizes, added := map[*yaml.Node]int{}, 0
	var walk func(n *yaml.Node) (*yaml.Node, int)
	walk = func(n *yaml.Node) (*yaml.Node, int) {
		n.Line += r.line
		if n.Kind == yaml.AliasNode {
			size, done := sizes[n.Alias]
			if before := added; !done || added+size > most {
				if added = most; before < most { // said once
					r.Problem(n, "", "this alias stands for too much, or for itself; write the value out")
				}
				return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Line: n.Line, Column: n.Column}, 1
			}
			added += size
			return n.Alias, size
		}
		if n.Style&yaml.TaggedStyle != 0 && !slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!timestamp"}, n.Tag) {
			r.Problem(n, "", "the tag %s has no meaning here; remove it", n.Tag)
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
			merge(n)
		}
		if n.Anchor != "" {
			sizes[n] = size
		}
		return n, size
	}
	out, _ := walk(top)
	return out
}

// blockText returns the value that a block scalar (| or >) gives a key: as a rule, the text without its final line break.
func blockText(key, text string) string {
	switch key {
	case "when": // stored conditions have the line break, and must not show up as changed
		return text
	case "note": // stored as one line
		return strings.Join(strings.Fields(text), " ")
	}
	return strings.TrimRight(text, "\n")
}

// merge puts what the key << names into a mapping, as far as it has no such key itself.
func merge(n *yaml.Node) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Tag != "!!merge" {
			continue
		}
		from := Items(n.Content[i+1])
		n.Content = slices.Delete(n.Content, i, i+2)
		i -= 2
		for _, m := range from {
			for j := 0; m.Kind == yaml.MappingNode && j+1 < len(m.Content); j += 2 {
				if key, _ := lookup(n, m.Content[j].Value); key == nil {
					n.Content = append(n.Content, m.Content[j], m.Content[j+1])
				}
			}
		}
	}
}

// looksLikeJSON reports whether a text begins with a bracket.
func looksLikeJSON(text []byte) bool {
	text = bytes.TrimLeft(text, " \t\r\n")
	return len(text) > 0 && (text[0] == '{' || text[0] == '[')
}

// parseJSON reads JSON, one value or several, and reports whether data is that. JSON is YAML but for some escapes, and for several
// values one after the other.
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
		passed := data[counted:at] // a line may be long, so that no part of it is read twice
		if end := bytes.LastIndexByte(passed, '\n'); end >= 0 {
			line, column = line+bytes.Count(passed, []byte("\n")), 1
			passed = passed[end+1:]
		}
		column = column + utf8.RuneCount(passed)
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
