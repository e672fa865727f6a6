package report

import (
	"bytes"
	"embed"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"strings"
	text "text/template"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// Format is the output format of a report.
type Format string

// These are the output formats. JSON is meant for programs.
const (
	HTML     Format = "html"
	Markdown Format = "markdown"
	JSON     Format = "json"
	CSV      Format = "csv"
)

//go:embed *.tmpl
var templates embed.FS

func templateFuncs() map[string]any {
	return map[string]any{
		"clock":  func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05") },
		"took":   func(from time.Time, to *time.Time) string { return to.Sub(from).Round(time.Second).String() },
		"bytes":  bytesText,
		"list":   func(l []string) string { return strings.Join(l, ", ") },
		"title":  display.Capitalize,
		"md":     display.EscapeMarkdown,
		"some":   func(l []string) string { return format.ListAtMost(l, maxNamedPerCell) },
		"plot":   func(t *Traffic) template.HTML { return t.curve.Draw() },
		"legend": func(t *Traffic) string { return t.curve.Legend() },
		"rate":   func(bits *float64) string { return Outcome{Peak: bits}.PeakText() },
		"event": func(e Event) Event {
			e.What, e.Why = display.EventHeading(e.What, e.Why)
			return e
		},
	}
}

// Write writes the report in format f. The HTML output is self-contained and has no scripts.
func (r *Report) Write(w io.Writer, f Format) error {
	var b bytes.Buffer
	var err error
	switch f {
	case JSON:
		err = writeJSON(&b, r)
	case CSV:
		if r.OverviewOnly || r.Subject != nil {
			err = r.writeIncidentsCSV(&b)
		} else {
			err = r.writeCSV(&b)
		}
	case Markdown:
		err = text.Must(text.New("report.md.tmpl").Funcs(templateFuncs()).ParseFS(templates, "*.md.tmpl")).Execute(&b, r)
	case HTML:
		err = template.Must(template.New("report.html.tmpl").Funcs(templateFuncs()).ParseFS(templates, "*.html.tmpl")).Execute(&b, r)
	default:
		return fmt.Errorf("cannot write a report as %q: use html, markdown, csv or json", f)
	}
	if err == nil {
		_, err = w.Write(b.Bytes())
	}
	if err != nil {
		return fmt.Errorf("cannot write report: %w", err)
	}
	return nil
}

func bytesText(n uint64) string {
	prefix, size := format.Scale(float64(n))
	return fmt.Sprintf("%.3g %sB", float64(n)/size, prefix)
}

func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}
