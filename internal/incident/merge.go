package incident

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// mergeRule merges a group of fields of two protobuf messages. The merge must be commutative,
// associative and idempotent, so that the copies on different nodes converge.
type mergeRule[M proto.Message] struct {
	// fields lists field names or dotted paths, separated by spaces.
	fields string
	// merge receives and returns messages in which only the listed fields are set.
	merge func(a, b M) M
}

// preferGreatest returns a rule that copies all listed fields from the message in which the first
// listed field is greater, later or true. A set field wins over an unset one.
func preferGreatest[M proto.Message](fields string) mergeRule[M] {
	return preferByFirstField[M](fields, 1)
}

// preferLeast returns a rule that copies all listed fields from the message in which the first
// listed field is smaller or earlier. A set field wins over an unset one.
func preferLeast[M proto.Message](fields string) mergeRule[M] {
	return preferByFirstField[M](fields, -1)
}

func preferByFirstField[M proto.Message](fields string, direction int) mergeRule[M] {
	first, _, _ := strings.Cut(fields, " ")
	return mergeRule[M]{fields, func(a, b M) M {
		x, field := locateField(a, first)
		y, _ := locateField(b, first)
		order := cmp.Or(compareBools(x.Has(field), y.Has(field)), direction*compareValues(x.Get(field), y.Get(field)))
		return pickGreater(a, b, order)
	}}
}

// mergeMessages merges a and b by applying the rules in order. Each rule consumes its fields, so a
// rule for a submessage receives only the fields that earlier rules have left in it. The arguments
// are not modified, but the result may be the first argument itself.
func mergeMessages[M proto.Message](a, b M, rules []mergeRule[M]) M {
	if proto.Equal(a, b) {
		return a
	}
	a = proto.CloneOf(a)
	b = proto.CloneOf(b)
	out := extractFields(a, "")
	for _, r := range rules {
		proto.Merge(out, r.merge(extractFields(a, r.fields), extractFields(b, r.fields)))
	}
	// Keep the fields without a rule, which newer versions may have added.
	proto.Merge(out, pickGreater(a, b, 0))
	return out
}

// extractFields moves the listed fields from the given message into a new message, which it
// returns.
func extractFields[M proto.Message](from M, fields string) M {
	out, _ := from.ProtoReflect().New().Interface().(M) // New returns a message of the same type.
	for path := range strings.FieldsSeq(fields) {
		source, field := locateField(from, path)
		target, _ := locateField(out, path)
		if source.Has(field) {
			target.Set(field, source.Get(field))
			source.Clear(field)
		}
	}
	return out
}

// locateField returns the field at a dotted path and the message that contains it. It creates
// missing submessages along the path.
func locateField(m proto.Message, path string) (protoreflect.Message, protoreflect.FieldDescriptor) {
	name, rest, nested := strings.Cut(path, ".")
	holder := m.ProtoReflect()
	field := holder.Descriptor().Fields().ByName(protoreflect.Name(name))
	if nested {
		return locateField(holder.Mutable(field).Message().Interface(), rest)
	}
	return holder, field
}

// mergeByKey returns the elements of both lists sorted by key, with elements of equal keys merged
// into one.
func mergeByKey[E any](a, b []E, compareKeys func(x, y E) int, merge func(x, y E) E) []E {
	var out []E
	for _, e := range slices.SortedFunc(slices.Values(slices.Concat(a, b)), compareKeys) {
		if last := len(out) - 1; last >= 0 && compareKeys(out[last], e) == 0 {
			out[last] = merge(out[last], e)
		} else {
			out = append(out, e)
		}
	}
	return out
}

// pickGreater returns a if order is positive, and b if it is negative. A tie goes to the message
// with the longer encoding, and then to the greater bytes, so that every node picks the same one.
func pickGreater[M proto.Message](a, b M, order int) M {
	if order == 0 {
		x, _ := proto.MarshalOptions{Deterministic: true}.Marshal(a) // If encoding fails, the other message wins.
		y, _ := proto.MarshalOptions{Deterministic: true}.Marshal(b)
		order = cmp.Or(cmp.Compare(len(x), len(y)), bytes.Compare(x, y))
	}
	if order < 0 {
		return b
	}
	return a
}

// compareValues compares numbers, enums, strings, timestamps and durations. It treats values of
// other types as equal.
func compareValues(a, b protoreflect.Value) int {
	switch x := a.Interface().(type) {
	case float32, float64:
		return cmp.Compare(a.Float(), b.Float())
	case int32, int64:
		return cmp.Compare(a.Int(), b.Int())
	case uint32, uint64:
		return cmp.Compare(a.Uint(), b.Uint())
	case protoreflect.EnumNumber:
		return cmp.Compare(x, b.Enum())
	case string:
		return cmp.Compare(x, b.String())
	case protoreflect.Message:
		return slices.Compare(secondsAndNanos(x), secondsAndNanos(b.Message()))
	default:
		return 0
	}
}

func secondsAndNanos(m protoreflect.Message) []int64 {
	switch t := m.Interface().(type) {
	case *timestamppb.Timestamp:
		return []int64{t.GetSeconds(), int64(t.GetNanos())}
	case *durationpb.Duration:
		return []int64{t.GetSeconds(), int64(t.GetNanos())}
	default:
		return nil
	}
}

func compareTimes(a, b *timestamppb.Timestamp) int { return a.AsTime().Compare(b.AsTime()) }

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	default:
		return -1
	}
}
