// Package record writes the decisions of a simulation as text that can be compared between builds.
// The text contains times, codes, matches and rounded numbers, but no sentences. The simulations in
// integration/defence and integration/calm and the tests of the detector use it.
// integration/record/README.md describes the format.
package record

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// significantDigits is the precision of recorded numbers. Three digits show a change of 1 %, and
	// hide the rounding errors that depend on the order of a sum.
	significantDigits = 3
	// negligible is the magnitude below which a number is treated as zero. A difference of equal
	// shares can leave a rounding error, in which no digit is significant.
	negligible = 1e-6
	// unset is the recorded value of a field that had a value in the attack's previous line.
	unset = "-"
)

// A Record collects the decisions in a number of scenarios. It is not safe for concurrent use.
type Record struct {
	scenarios    map[string]*scenario
	incidentLogs map[string]*incidentLog // by the name of the scenario
}

// A scenario holds the signals, verdicts and rules of one scenario.
type scenario struct {
	lineWriter
	attacks     aliases
	mitigations aliases
}

// A lineWriter builds the text of one file.
type lineWriter struct {
	text     strings.Builder
	previous map[string]fieldValues // by the type of line and the alias of its subject
}

// fieldValues holds the formatted fields of a message by name. It omits unset fields.
type fieldValues map[protoreflect.Name]string

// aliases numbers IDs in the order of their first appearance. The real IDs are unsuitable for the
// record, because they are random or depend on the other scenarios of a run.
type aliases map[string]int

// aliasFor returns the prefix followed by the number of id. It returns "" if id is empty.
func (a aliases) aliasFor(prefix, id string) string {
	if id == "" {
		return ""
	}
	if a[id] == 0 {
		a[id] = len(a) + 1
	}
	return prefix + strconv.Itoa(a[id])
}

// New returns an empty record. Each of the named scenarios gets a file even if it has no decisions.
// Other scenarios are added with their first decision.
func New(scenarios ...string) *Record {
	r := &Record{scenarios: map[string]*scenario{}, incidentLogs: map[string]*incidentLog{}}
	for _, name := range scenarios {
		r.scenario(name)
	}
	return r
}

// scenario returns the named scenario, which it adds if necessary.
func (r *Record) scenario(name string) *scenario {
	if r.scenarios[name] == nil {
		r.scenarios[name] = &scenario{
			lineWriter:  lineWriter{previous: map[string]fieldValues{}},
			attacks:     aliases{},
			mitigations: aliases{},
		}
	}
	return r.scenarios[name]
}

// AddSignal records a signal and its verdict in the named scenario. The verdict is nil if the
// simulation has no cluster.
func (r *Record) AddSignal(name string, second int, signal *pb.Signal, verdict *pb.Verdict) {
	s := r.scenario(name)
	attack := s.attacks.aliasFor("a", signal.GetAttackId())

	signal = proto.CloneOf(signal)
	signal.AttackId = ""
	signal.Seq = 0 // The sequence number comes from the wall clock.
	signal.PartOf = s.attacks.aliasFor("a", signal.GetPartOf())
	signal.Explanation = ""
	signal.Revision = yesIfSet(signal.GetRevision())
	s.addMessage(second, attack+" signal", signal)
	if verdict == nil {
		return
	}

	verdict = proto.CloneOf(verdict)
	verdict.Mitigation = s.mitigations.aliasFor("m", verdict.GetMitigation())
	verdict.Approval = yesIfSet(verdict.GetApproval())
	verdict.Text = ""
	verdict.Caution = yesIfSet(verdict.GetCaution())
	for _, violation := range verdict.GetViolations() {
		violation.Problem = ""
		violation.Fix = ""
	}
	s.addMessage(second, attack+" verdict", verdict)
}

// AddRule records that a FlowSpec rule was announced (sign "+") or withdrawn (sign "-") in the
// named scenario.
func (r *Record) AddRule(name string, second int, sign, rule string) {
	fmt.Fprintf(&r.scenario(name).text, "%d rule %s %s\n", second, sign, rule)
}

// Write creates dir if necessary, and writes the file NAME.txt into it for each scenario. A scenario
// with incidents or alerts also gets the file NAME.incidents.
func (r *Record) Write(dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	var errs []error
	for name, s := range r.scenarios {
		errs = append(errs, s.write(filepath.Join(dir, name+".txt")))
	}
	for name, log := range r.incidentLogs {
		errs = append(errs, log.write(filepath.Join(dir, name+".incidents")))
	}
	return errors.Join(errs...)
}

func (w *lineWriter) write(path string) error {
	return os.WriteFile(path, []byte(w.text.String()), 0o600)
}

// yesIfSet replaces a text of which only the presence is a decision.
func yesIfSet(text string) string {
	if text == "" {
		return ""
	}
	return "yes"
}

// addMessage adds a line with the fields that differ from the previous message with the same label.
func (w *lineWriter) addMessage(second int, label string, message proto.Message) {
	fmt.Fprintf(&w.text, "%d %s", second, label)
	current := fieldValues{}
	m := message.ProtoReflect()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		name := field.Name()
		previous, wasSet := w.previous[label][name]
		if isSet(m, field) {
			current[name] = formatField(field, m.Get(field))
			if current[name] != previous {
				fmt.Fprintf(&w.text, " %s=%s", name, current[name])
			}
		} else if wasSet {
			fmt.Fprintf(&w.text, " %s=%s", name, unset)
		}
	}
	w.text.WriteByte('\n')
	w.previous[label] = current
}

// isSet reports whether a field of m has a value other than zero or a negligible number.
func isSet(m protoreflect.Message, field protoreflect.FieldDescriptor) bool {
	number, isFloat := m.Get(field).Interface().(float64)
	if isFloat && math.Abs(number) < negligible {
		return false
	}
	return m.Has(field)
}

// formatField formats the value of a singular or repeated field.
func formatField(field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	if !field.IsList() {
		return formatValue(field, value)
	}
	items := make([]string, value.List().Len())
	for i := range items {
		items[i] = formatValue(field, value.List().Get(i))
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// formatValue formats a single value. The prototext package cannot be used for this, because it
// varies its output between builds on purpose.
func formatValue(field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return formatMessage(value.Message())
	case protoreflect.EnumKind:
		if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
			return string(known.Name())
		}
	case protoreflect.DoubleKind, protoreflect.FloatKind:
		return strconv.FormatFloat(value.Float(), 'g', significantDigits, 64)
	case protoreflect.StringKind:
		if strings.Contains(value.String(), " ") {
			return strconv.Quote(value.String())
		}
	default:
	}
	return value.String()
}

// formatMessage formats all fields of a nested message that are set.
func formatMessage(m protoreflect.Message) string {
	var items []string
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); isSet(m, field) {
			items = append(items, fmt.Sprintf("%s=%s", field.Name(), formatField(field, m.Get(field))))
		}
	}
	return "{" + strings.Join(items, " ") + "}"
}
