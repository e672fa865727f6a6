package output

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// LocalTimes converts the UTC times in a text from the cluster to the zone loc, in the same format
// as all other displayed times. Mixing two zones in one history would mislead readers.
func LocalTimes(text string, now time.Time, loc *time.Location) string {
	return (&Printer{Now: now, Location: loc}).localizeTimes(text)
}

// localizeTimes is like LocalTimes, but does not change times inside texts that a user wrote.
func (p *Printer) localizeTimes(text string) string {
	return utcTime().ReplaceAllStringFunc(text, func(s string) string {
		t, err := time.Parse(time.RFC3339Nano, s)
		quotes := func(own string) bool { return strings.Contains(own, s) && strings.Contains(text, own) }
		if err != nil || p.userTexts != nil && slices.ContainsFunc(p.userTexts(), quotes) {
			return s
		}
		return formatTimeIn(t, p.Now, p.Location)
	})
}

// userTextsWithUTCTimes returns the reasons, notes, names and attack IDs in m that contain a UTC time.
func userTextsWithUTCTimes(m proto.Message) []string {
	var out []string
	// Range fails only if the callback does.
	_ = protorange.Range(m.ProtoReflect(), func(path protopath.Values) error {
		last := path.Index(-1)
		text, _ := last.Value.Interface().(string)
		f := last.Step.FieldDescriptor()
		if f != nil && slices.Contains([]protoreflect.Name{"reason", "note", "name", "attack_id"}, f.Name()) && utcTime().MatchString(text) {
			out = append(out, text)
		}
		return nil
	})
	return out
}
