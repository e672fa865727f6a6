package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/internal/config/manifest"
)

// Long lists arrive in pages. The functions in this file print the pages as a single response.

// singlePage returns an iterator that yields r as its only page.
func singlePage[M any](r M) iter.Seq2[M, error] {
	return func(yield func(M, error) bool) { yield(r, nil) }
}

// printEncodedPages prints pages as one JSON or YAML response. JSON is streamed as the pages
// arrive, and YAML is printed after the last page. The first field of M must be the list. The
// function mergeMetadata combines the other fields of the earlier pages with those of the next
// page, and must leave the list empty.
func printEncodedPages[M proto.Message](p *Printer, pages iter.Seq2[M, error], mergeMetadata func(before, now M) M) error {
	var last M
	var field protoreflect.FieldDescriptor
	var all []protoreflect.Value
	open, separator := "", ""
	for r, err := range pages {
		if err != nil {
			return err
		}
		last = mergeMetadata(last, r)
		m := r.ProtoReflect()
		if field == nil {
			field = m.Descriptor().Fields().Get(0)
			open = fmt.Sprintf("{\n  %q: [", field.Name())
			separator = open
		}
		for i := range m.Get(field).List().Len() {
			one := m.Get(field).List().Get(i)
			if p.Format != JSON {
				all = append(all, one)
				continue
			}
			if err := p.printJSONElement(separator, one.Message().Interface()); err != nil {
				return err
			}
			separator = ","
		}
	}
	if p.Format != JSON || separator == open {
		if len(all) > 0 {
			list := last.ProtoReflect().Mutable(field).List()
			for _, one := range all {
				list.Append(one)
			}
		}
		_, err := p.printIfStructured(last)
		return err
	}
	// Encode the metadata, and print the part that follows its empty list.
	raw, err := manifest.JSON(last)
	if err != nil {
		return err
	}
	b, err := formatJSONAs(raw, JSON)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.W, "\n  ]%s", bytes.TrimPrefix(b, []byte(open+"]")))
	return err
}

// printJSONElement prints separator, followed by one indented element of a JSON list.
func (p *Printer) printJSONElement(separator string, one proto.Message) error {
	raw, err := manifest.JSON(one)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	b.WriteString(separator + "\n    ")
	if err := json.Indent(&b, raw, "    ", "  "); err != nil {
		return fmt.Errorf("cannot print the response as json: %w", err)
	}
	_, err = p.W.Write(b.Bytes())
	return err
}
