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

// LocalTimes converts the UTC times in a message of the cluster to the form of all other times that are shown: two zones in one history
// would be misread.
func LocalTimes(text string, now time.Time, loc *time.Location) string {
	return (&Printer{Now: now, Location: loc}).local(text)
}

// local is LocalTimes, except for times in text that a user wrote.
func (p *Printer) local(text string) string {
	return utcTime().ReplaceAllStringFunc(text, func(s string) string {
		t, err := time.Parse(time.RFC3339Nano, s)
		quotes := func(own string) bool { return strings.Contains(own, s) && strings.Contains(text, own) }
		if err != nil || p.userTexts != nil && slices.ContainsFunc(p.userTexts(), quotes) {
			return s
		}
		return clock(t, p.Now, p.Location)
	})
}

// userTexts returns the reasons, notes, names and attack ids in an answer that contain a time.
func userTexts(m proto.Message) []string {
	var out []string
	_ = protorange.Range(m.ProtoReflect(), func(path protopath.Values) error { // fails only if the callback does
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
