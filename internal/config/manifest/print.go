package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Write writes documents as YAML that Parse reads back unchanged. It writes the kind first and then
// the fields in declaration order, omitting unset fields.
func Write(w io.Writer, docs ...*pb.Document) error {
	for i, d := range docs {
		m := d.ProtoReflect()
		f := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
		if f == nil {
			return fmt.Errorf("cannot write document %d: it is empty", i)
		}
		if i > 0 {
			if _, err := io.WriteString(w, "---\n"); err != nil {
				return fmt.Errorf("cannot write documents: %w", err)
			}
		}
		if err := writeYAML(w, printer{}.documentNode(m, f)); err != nil {
			return err
		}
	}
	return nil
}

// Print writes any message as YAML in the style of documents: with proto field names, durations
// such as 1h30m, and times in RFC 3339. It omits unset fields, but prints empty lists so that
// consumers need not check for their presence. It prints a tidegate.v1.Document like Write.
func Print(w io.Writer, m proto.Message) error {
	if d, ok := m.(*pb.Document); ok {
		return Write(w, d)
	}
	return writeYAML(w, printer{emptyLists: true}.mappingNode(m.ProtoReflect()))
}

// JSON returns a message as JSON, with the same keys and value syntax as Print.
func JSON(m proto.Message) ([]byte, error) {
	var b bytes.Buffer
	if err := writeJSON(&b, printer{emptyLists: true}.messageNode(m.ProtoReflect())); err != nil {
		return nil, fmt.Errorf("cannot write JSON: %w", err)
	}
	return b.Bytes(), nil
}

// writeJSON writes a node from a printer as JSON. Numbers and booleans are written unquoted.
// Infinity and NaN become strings, because JSON cannot represent them.
func writeJSON(b *bytes.Buffer, n *yaml.Node) error {
	open, end := byte('['), byte(']')
	switch {
	case n.Kind == yaml.MappingNode:
		open, end = '{', '}'
	case n.Kind == yaml.ScalarNode && n.Tag != "!!str" && json.Valid([]byte(n.Value)):
		b.WriteString(n.Value)
		return nil
	case n.Kind == yaml.ScalarNode:
		e := json.NewEncoder(b)
		e.SetEscapeHTML(false) // rules contain the character >
		return e.Encode(n.Value)
	}
	b.WriteByte(open)
	for i, c := range n.Content {
		switch {
		case i == 0:
		case open == '{' && i%2 == 1:
			b.WriteByte(':')
		default:
			b.WriteByte(',')
		}
		if err := writeJSON(b, c); err != nil {
			return err
		}
	}
	b.WriteByte(end)
	return nil
}

// printer converts protobuf messages to YAML nodes.
type printer struct {
	emptyLists bool // also print empty lists
}

// documentNode returns the node for the document in the oneof field f of m, with the key "kind"
// first.
func (p printer) documentNode(m protoreflect.Message, f protoreflect.FieldDescriptor) *yaml.Node {
	body := p.mappingNode(m.Get(f).Message())
	body.Content = append([]*yaml.Node{stringNode(kindKey), stringNode(string(f.Message().Name()))}, body.Content...)
	return keepLineBreaks(body)
}

// typedInYAML11 matches the plain scalars that YAML 1.1 does not read as strings: booleans, numbers
// (including base 60), dates and special keys.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var typedInYAML11 = spelling.Pattern(`^(?:(?i:y|n|yes|no|on|off)|=|<<|[-+]?(?:0[bx][0-9a-fA-F_]+|[0-9][0-9_]*(?::[0-5]?[0-9])*(?:\.[0-9_]*)?)|` +
	`[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}(?:[Tt ] *[0-9]{1,2}:[0-9:.]+ *[-+Z0-9:]*)?)$`)

// MakeYAML11Compatible adjusts the scalars in the tree n so that YAML 1.1 parsers, such as PyYAML and Ansible,
// read the same values as Parse does.
func MakeYAML11Compatible(n *yaml.Node) {
	switch {
	case n.Tag == "!!str" && typedInYAML11().MatchString(n.Value):
		n.Style = yaml.SingleQuotedStyle
	case n.Tag == "!!float" && !strings.Contains(n.Value, "."): // YAML 1.1 reads 1e+09 as a string
		n.Value = strings.Replace(n.Value, "e", ".0e", 1)
	}
	for _, c := range n.Content {
		MakeYAML11Compatible(c)
	}
}

// keepLineBreaks double-quotes the strings in a document whose line breaks would be lost if Parse
// read them from a block scalar.
func keepLineBreaks(n *yaml.Node) *yaml.Node {
	for i, c := range n.Content {
		key := n.Content[max(i-1, 0)].Value
		losesFinalBreak := key != "when" && strings.HasSuffix(c.Value, "\n")
		losesInnerBreaks := key == "note" && strings.Contains(c.Value, "\n")
		if losesFinalBreak || losesInnerBreaks {
			c.Style = yaml.DoubleQuotedStyle
		}
		keepLineBreaks(c)
	}
	return n
}

func writeYAML(w io.Writer, n *yaml.Node) error {
	MakeYAML11Compatible(n)
	out, err := yaml.Dump(n, yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return fmt.Errorf("cannot write YAML: %w", err)
	}
	if _, err := w.Write(out); err != nil {
		return fmt.Errorf("cannot write YAML: %w", err)
	}
	return nil
}

// mappingNode returns a YAML mapping with the populated fields of m, and with its empty lists if
// p.emptyLists is set.
func (p printer) mappingNode(m protoreflect.Message) *yaml.Node {
	out := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !m.Has(f) && !(p.emptyLists && f.IsList()) {
			continue
		}
		out.Content = append(out.Content, stringNode(string(f.Name())), p.fieldNode(m.Get(f), f))
	}
	return out
}

func (p printer) fieldNode(v protoreflect.Value, f protoreflect.FieldDescriptor) *yaml.Node {
	if !f.IsList() {
		return p.valueNode(v, f)
	}
	out := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq"}
	for i := range v.List().Len() {
		out.Content = append(out.Content, p.valueNode(v.List().Get(i), f))
	}
	return out
}

func (p printer) valueNode(v protoreflect.Value, f protoreflect.FieldDescriptor) *yaml.Node {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return p.messageNode(v.Message())
	case protoreflect.EnumKind:
		return stringNode(enumText(f.Enum(), v.Enum()))
	case protoreflect.BoolKind:
		return scalarNode("!!bool", strconv.FormatBool(v.Bool()))
	case protoreflect.StringKind:
		return stringNode(v.String())
	case protoreflect.DoubleKind, protoreflect.FloatKind:
		s := strconv.FormatFloat(v.Float(), 'g', -1, 64)
		if !strings.ContainsAny(s, ".eIN") {
			// YAML reads this text as an integer. With the tag !!float, the encoder would print the
			// tag too.
			return scalarNode("!!int", s)
		}
		return scalarNode("!!float", s)
	default:
		return scalarNode("!!int", v.String())
	}
}

func (p printer) messageNode(m protoreflect.Message) *yaml.Node {
	switch x := m.Interface().(type) {
	case *durationpb.Duration:
		return stringNode(formatDuration(x.AsDuration()))
	case *timestamppb.Timestamp:
		return stringNode(x.AsTime().UTC().Format(time.RFC3339Nano))
	case *pb.Document:
		if f := m.WhichOneof(m.Descriptor().Oneofs().Get(0)); f != nil {
			return p.documentNode(m, f)
		}
	}
	return p.mappingNode(m)
}

// enumText returns the lower-case name of an enum value without the enum's common prefix, for
// example "mitigated". It returns the number if the value is unknown.
func enumText(d protoreflect.EnumDescriptor, n protoreflect.EnumNumber) string {
	v := d.Values().ByNumber(n)
	if v == nil {
		return strconv.Itoa(int(n))
	}
	zero := string(d.Values().ByNumber(0).Name())
	return strings.ToLower(strings.TrimPrefix(string(v.Name()), strings.TrimSuffix(zero, "UNSPECIFIED")))
}

// formatDuration formats d like Duration.String, but drops trailing zero units: 1h instead of
// 1h0m0s.
func formatDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// stringNode returns a YAML string node. The encoder quotes it if it would otherwise be read as
// another type.
func stringNode(s string) *yaml.Node { return scalarNode("!!str", s) }

func scalarNode(tag, s string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: tag, Value: s}
}
