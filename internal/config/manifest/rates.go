package manifest

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
)

// AmbiguousRates returns a warning for each rate in the document that is valid but may not mean
// what its author intended.
func (d *Document) AmbiguousRates() (warnings []string) {
	visit := func(p protopath.Values) error {
		last := p.Index(-1)
		text, isText := last.Value.Interface().(string)
		field := last.Step.FieldDescriptor()
		if !isText || field == nil || !isRateField(field.TextName()) {
			return nil
		}
		unit := spelling.Bits
		if strings.Contains(field.TextName(), "packet") {
			unit = spelling.Packets
		} else if field.TextName() == "rate" { // an action's rate has no default unit
			unit = spelling.Anything
		}
		if doubt := userinput.RateWarning(text, unit); doubt != "" {
			belowKind := strings.TrimPrefix(p.Path[2:].String(), ".")
			warnings = append(warnings, fmt.Sprintf("%s: %s %s", d.Ref(), belowKind, doubt))
		}
		return nil
	}
	_ = protorange.Options{Stable: true}.Range(d.Proto.ProtoReflect(), visit, nil) // visit never fails
	return warnings
}

func isRateField(name string) bool {
	return slices.ContainsFunc([]string{"capacity", "rate", "packets", "threshold", "speed"}, func(word string) bool { return strings.Contains(name, word) })
}
