package apply

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// maxDifferences limits the number of differences in a plan, and maxDifferenceText the length of
// each value in bytes.
const (
	maxDifferences    = 1000
	maxDifferenceText = 300
)

// documentDifferences returns the field-level differences that the changes make to the documents in
// s, up to maxDifferences.
func documentDifferences(s *policy.State, changes []policy.Change) []decision.Difference {
	var out []decision.Difference
	changes = slices.Clone(changes)
	// Customers are numerous, so they sort last. Otherwise truncation could hide changes to
	// documents that affect all customers.
	slices.SortStableFunc(changes, func(a, b policy.Change) int { return cmp.Compare(differenceRank(a), differenceRank(b)) })
	for _, c := range changes {
		var ref inventory.DocumentRef
		var now inventory.Document
		switch c := c.(type) {
		case *policy.PutDocument:
			ref, now = inventory.RefOf(c.Document), c.Document
		case *policy.DeleteDocument:
			ref = c.Ref
		default:
			continue
		}
		was, _ := s.Document(ref)
		out = append(out, compareDocuments(ref, was, now)...)
		if len(out) > maxDifferences {
			return out[:maxDifferences]
		}
	}
	return out
}

// differenceRank returns a sort key that orders changes to customers after all other changes.
func differenceRank(c policy.Change) int {
	kind := inventory.DocumentKind("")
	switch c := c.(type) {
	case *policy.PutDocument:
		kind = inventory.RefOf(c.Document).Kind
	case *policy.DeleteDocument:
		kind = c.Ref.Kind
	}
	if kind == inventory.KindCustomer {
		return 1
	}
	return 0
}

// compareDocuments returns the differences between two versions of a document. Either version may
// be nil.
func compareDocuments(ref inventory.DocumentRef, was, now inventory.Document) []decision.Difference {
	if sg, ok := was.(*inventory.Safeguards); ok {
		// Compare effective values, because an omitted field means its default.
		stated := sg.Stated()
		was = &stated
	}
	if sg, ok := now.(*inventory.Safeguards); ok {
		stated := sg.Stated()
		now = &stated
	}
	var before, after reflect.Value
	switch {
	case was != nil && now != nil:
		before, after = reflect.ValueOf(was).Elem(), reflect.ValueOf(now).Elem()
	case was != nil:
		before = reflect.ValueOf(was).Elem()
		after = reflect.Zero(before.Type())
	case now != nil:
		after = reflect.ValueOf(now).Elem()
		before = reflect.Zero(after.Type())
	default:
		return nil
	}
	var out []decision.Difference
	compareFields(before, after, "", func(field, was, now string) {
		out = append(out, decision.Difference{Document: ref, Field: field, Was: truncateValue(was), Now: truncateValue(now)})
	})
	return out
}

func truncateValue(s string) string {
	if len(s) <= maxDifferenceText {
		return s
	}
	return strings.ToValidUTF8(s[:maxDifferenceText], "") + "…"
}

// compareFields calls report for each field that differs between two structs of the same type. It
// descends into nested structs that have no String method.
func compareFields(before, after reflect.Value, prefix string, report func(field, was, now string)) {
	for i := range before.NumField() {
		b, a := before.Field(i), after.Field(i)
		name := prefix + documentKey(before.Type(), i)
		_, hasText := b.Interface().(fmt.Stringer)
		switch {
		case reflect.DeepEqual(b.Interface(), a.Interface()):
		case b.Kind() == reflect.Struct && !hasText:
			compareFields(b, a, name+".", report)
		case b.Kind() == reflect.Slice:
			was, now := formatListEntries(b), formatListEntries(a)
			had, has := stringSet(was), stringSet(now)
			gone := slices.DeleteFunc(slices.Clone(was), func(t string) bool { return has[t] })
			added := slices.DeleteFunc(slices.Clone(now), func(t string) bool { return had[t] })
			if len(gone)+len(added) == 0 {
				// Only the order of the entries differs, so report both lists in full.
				gone, added = was, now
			}
			if len(gone)+len(added) > 0 {
				report(name, strings.Join(gone, ", "), strings.Join(added, ", "))
			}
		default:
			report(name, valueText(b), valueText(a))
		}
	}
}

func stringSet(texts []string) map[string]bool {
	set := make(map[string]bool, len(texts))
	for _, t := range texts {
		set[t] = true
	}
	return set
}

func formatListEntries(list reflect.Value) []string {
	var out []string
	for i := range list.Len() {
		out = append(out, valueText(list.Index(i)))
	}
	return out
}

// valueText formats v in document syntax. It returns "" for a zero value.
func valueText(v reflect.Value) string {
	if v.IsZero() {
		return ""
	}
	switch x := v.Interface().(type) {
	case time.Duration:
		return reason.Span(x)
	case attack.Action:
		text := x.String()
		if x.Sample {
			text += " sample"
		}
		if x.Continue {
			text += " continue"
		}
		return text
	case flowspec.Range:
		return attack.RangeText(x)
	case fmt.Stringer:
		return x.String()
	}
	switch v.Kind() {
	case reflect.Slice:
		return strings.Join(formatListEntries(v), ",")
	case reflect.Struct:
	default:
		return fmt.Sprint(v.Interface())
	}
	var parts []string
	for i := range v.NumField() {
		if text := valueText(v.Field(i)); text != "" {
			parts = append(parts, documentKey(v.Type(), i)+" "+text)
		}
	}
	return strings.Join(parts, " ")
}

// documentKey returns the key that documents use for field i of the struct type t.
func documentKey(t reflect.Type, i int) string {
	name := t.Field(i).Name
	if t == reflect.TypeFor[inventory.ProtectedBlock]() && name == "Kind" {
		return "purpose" // The key "kind" holds the kind of the document.
	}
	return documentFieldName(name)
}

// documentFieldName converts a Go field name to the name used in documents, for example
// MaxRTBHRoutes to max_rtbh_routes.
func documentFieldName(name string) string {
	var b strings.Builder
	runes := []rune(strings.NewReplacer("IPv4", "Ipv4", "IPv6", "Ipv6", "RTBH", "Rtbh", "ASN", "Asn", "TTL", "Ttl", "ID", "Id", "RPKI", "Rpki", "SNMP", "Snmp", "SFlow", "Sflow", "PE", "Pe", "URL", "Url", "FlowSpec", "Flowspec").Replace(name))
	for i, r := range runes {
		if unicode.IsUpper(r) && i > 0 {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}

// maxAuditDifferences limits the number of lines in a NoteDifferences change, and maxAuditText
// their total size in bytes, because each record is a single line in the audit files.
const (
	maxAuditDifferences = 100
	maxAuditText        = 24 << 10
)

// auditDifferences returns the change that records the plan's document differences in the audit
// log.
func auditDifferences(p *decision.ApplyPlan) *policy.NoteDifferences {
	n := &policy.NoteDifferences{}
	size := 0
	for i, d := range p.Differences {
		line := d.String()
		size += len(line)
		if size > maxAuditText || i == maxAuditDifferences-1 && len(p.Differences) > maxAuditDifferences {
			n.Lines = append(n.Lines, "and more fields")
			break
		}
		n.Lines = append(n.Lines, line)
	}
	return n
}
