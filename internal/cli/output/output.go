// Package output formats API responses as tables and text for people, or as JSON or YAML for
// programs. The commands in cmd/tidegate, the demo and the drills use it.
//
// A Printer has one exported method for each kind of response. In the Table format, a list is
// printed as a table, and a single object as a card, which is a block of lines with a label and a
// value. JSON and YAML use the field names of the .proto files and contain the same data as each
// other, regardless of the table's wording.
package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"go.yaml.in/yaml/v4"
	"golang.org/x/term"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Format selects the output format of a Printer.
type Format string

// These are the formats that the -o flag accepts.
const (
	Table Format = "table"
	JSON  Format = "json"
	YAML  Format = "yaml"
)

// ParseFormat parses the value of the -o flag. The value "wide" selects Table with all details.
func ParseFormat(s string) (f Format, wide bool, err error) {
	switch f := Format(s); f {
	case Table, JSON, YAML:
		return f, false, nil
	case "wide":
		return Table, true, nil
	default:
		return "", false, fmt.Errorf("%q is not an output format; write table, wide, json or yaml", s)
	}
}

// Printer prints API responses to W in the given Format.
type Printer struct {
	W      io.Writer
	Format Format
	// Wide prints all columns and details, without truncation.
	Wide   bool
	Colour bool
	// Width is the number of terminal columns available for output. Zero means 100.
	Width int
	// Now is the reference time for relative times such as "in 9m" and "3m ago".
	Now time.Time
	// Location is the time zone for the Table format, or nil for UTC. JSON and YAML always use UTC.
	Location *time.Location
	// Unreached returns a warning about the routers that do not receive the mitigation being
	// printed, or "" if all do. It may be nil.
	Unreached func() string
	// Owner looks up a mitigation by ID while an attack is printed, and returns nil if
	// it is unknown. Owner may be nil.
	Owner func(id string) *pb.Mitigation
	// Confirmed is the text of a caution that the user has just confirmed on this terminal. That
	// caution is not printed again.
	Confirmed string

	// userTextsWithUTCTimes returns those texts in the current response that a user wrote and that contain a
	// time. localizeTimes leaves them unchanged. The field may be nil.
	userTexts func() []string
}

// DetectTerminal reports whether f is a terminal that should get colour, and returns its width, or 0 if f
// is not a terminal. NO_COLOR and TERM=dumb disable colour.
func DetectTerminal(f *os.File, env func(string) string) (colour bool, width int) {
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return false, 0
	}
	return env("NO_COLOR") == "" && env("TERM") != "dumb", width
}

// width returns the column at which text is wrapped. It limits p.Width to the range 60 to 120, and
// defaults to 100.
func (p *Printer) width() int {
	if p.Width <= 0 {
		return 100
	}
	return min(max(p.Width, 60), 120)
}

// printIfStructured prints m if the format is JSON or YAML, and reports whether that is the case.
// Otherwise the caller must print m as text. It also records m as the current response, from which
// p.userTextsWithUTCTimes extracts user-written texts.
func (p *Printer) printIfStructured(m proto.Message) (bool, error) {
	p.userTexts = sync.OnceValue(func() []string { return userTextsWithUTCTimes(m) })
	switch p.Format {
	case JSON:
		raw, err := manifest.JSON(m)
		if err != nil {
			return true, err
		}
		return true, p.writeEncoded(raw)
	case YAML:
		return true, manifest.Print(p.W, m)
	default:
		return false, nil
	}
}

// PrintValueIfStructured prints v according to its json tags if the format is JSON or YAML, and reports whether that
// is the case.
func (p *Printer) PrintValueIfStructured(v any) (bool, error) {
	if p.Format != JSON && p.Format != YAML {
		return false, nil
	}
	raw, err := json.Marshal(v)
	if err != nil {
		return true, fmt.Errorf("cannot print the response as %s: %w", p.Format, err)
	}
	return true, p.writeEncoded(raw)
}

func (p *Printer) writeEncoded(raw []byte) error {
	b, err := formatJSONAs(raw, p.Format)
	if err != nil {
		return err
	}
	_, err = p.W.Write(b)
	return err
}

// formatJSONAs converts raw JSON to indented JSON or to YAML, depending on f.
func formatJSONAs(raw []byte, f Format) ([]byte, error) {
	if f == JSON {
		var out bytes.Buffer
		if err := json.Indent(&out, raw, "", "  "); err != nil {
			return nil, fmt.Errorf("cannot print the response as json: %w", err)
		}
		out.WriteByte('\n')
		return out.Bytes(), nil
	}
	var n yaml.Node // JSON is valid YAML, and a yaml.Node preserves the order of the fields.
	if err := yaml.Load(raw, &n); err != nil {
		return nil, fmt.Errorf("cannot print the response as yaml: %w", err)
	}
	useBlockStyle(&n)
	manifest.MakeYAML11Compatible(&n)
	out, err := yaml.Dump(&n, yaml.WithV4Defaults(), yaml.WithLineWidth(-1))
	if err != nil {
		return nil, fmt.Errorf("cannot print the response as yaml: %w", err)
	}
	return out, nil
}

// useBlockStyle recursively removes JSON's brackets, braces and quotes from n. Empty lists and
// mappings keep their flow style.
func useBlockStyle(n *yaml.Node) {
	if len(n.Content) > 0 || n.Kind == yaml.ScalarNode {
		n.Style = 0
	}
	for _, c := range n.Content {
		useBlockStyle(c)
	}
}

// PrintSeparator prints the separator between two responses of a command that acts on several objects.
func (p *Printer) PrintSeparator() {
	switch p.Format {
	case Table:
		p.Sentence("")
	case YAML:
		p.Sentence("---")
	case JSON: // JSON values need no separator for tools such as jq.
	}
}

// Sentence prints formatted text followed by a newline, without wrapping it.
func (p *Printer) Sentence(format string, args ...any) { fmt.Fprintf(p.W, format+"\n", args...) }
