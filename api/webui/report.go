package webui

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/report"
)

// maxReportDays is the longest period of a report, in days. It equals the longest retention period
// that a node accepts.
const maxReportDays = 3660

// reportsPage returns the page with the form for selecting the period of a report.
func reportsPage() *page {
	show := func(_ context.Context, _ *API, r *pageRequest) (any, error) {
		return r.URL.Query().Get("customer"), nil
	}
	return &page{path: "/reports", file: "reports.tmpl", tab: "reports", static: true, show: show}
}

// serveReport serves the report on a mitigation, an incident or a period, as a self-contained HTML
// document or as CSV. With the parameter "download", the browser saves the document.
func (d *Desk) serveReport(w http.ResponseWriter, r *http.Request) {
	d.serveDocument(w, r, func(api *API) error {
		q, err := parseReportQuery(r)
		if err != nil {
			return err
		}
		from := report.API(api.Clients)
		doc, err := report.Collect(r.Context(), from, q, time.Now())
		if err != nil {
			return err
		}
		if r.URL.Query().Get("as") == "csv" {
			writeAttachment(w, cmp.Or(r.PathValue("id"), "incidents"), report.CSV, doc.Write)
			return nil
		}
		w.Header().Set("Content-Security-Policy", standaloneDocumentCSP)
		if r.URL.Query().Has("download") {
			writeAttachment(w, "report-"+cmp.Or(r.PathValue("id"), doc.Made.Format(time.DateOnly)), report.HTML, doc.Write)
			return nil
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_ = doc.Write(w, report.HTML) // A write error means that the client has disconnected.
		return nil
	})
}

// parseReportQuery reads the subject of a report from the request URL. The subject is an
// ID in the path, a number of past days in the parameter "days", or the inclusive dates in "from"
// and "to". The parameter "customer" selects that customer's version of the report. If "as" is
// "overview" or "csv", the incidents are listed without details.
func parseReportQuery(r *http.Request) (report.Query, error) {
	query := r.URL.Query()
	q := report.Query{Customer: query.Get("customer")}
	if id := r.PathValue("id"); id != "" {
		q.IDs = []string{id}
		return q, nil
	}
	q.OverviewOnly = query.Get("as") == "overview" || query.Get("as") == "csv"
	if !query.Has("from") {
		days, err := spelling.Whole(query.Get("days"), 1, maxReportDays)
		if err != nil {
			return q, errNotFound
		}
		q.Since = time.Now().AddDate(0, 0, -days)
		return q, nil
	}
	clock := userinput.Clock{Now: time.Now().UTC()}
	from, errFrom := clock.ParseTime(query.Get("from"))
	to, errTo := clock.ParseTime(query.Get("to"))
	q.Since = from.At
	q.Until = cmp.Or(to.End, to.At)
	if errFrom != nil || errTo != nil || !q.Until.After(q.Since) {
		return q, status.Error(codes.InvalidArgument, "invalid report period: enter the first day, then the last, such as 2026-11-01 and 2026-11-30")
	}
	return q, nil
}

// serveEvidence returns a handler that serves the sampled traffic sources of an incident as a
// download in format f.
func (d *Desk) serveEvidence(f report.Format) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		d.serveDocument(w, r, func(api *API) error {
			evidence, err := report.CollectEvidence(r.Context(), api.Incidents, r.PathValue("id"))
			if err == nil {
				writeAttachment(w, evidence.Incident.ID, f, evidence.Write)
			}
			return err
		})
	}
}

// serveDocument calls the function write with the API clients of the signed-in user. If that
// function fails, serveDocument shows an error page.
func (d *Desk) serveDocument(w http.ResponseWriter, r *http.Request, write func(*API) error) {
	u, ok := d.requireUser(w, r)
	if !ok {
		return
	}
	api, err := d.conns.apiFor(u)
	if err == nil {
		err = write(api)
	}
	if err != nil {
		d.writeErrorPage(w, r, u, err)
	}
}

func writeAttachment(w http.ResponseWriter, name string, f report.Format, write func(io.Writer, report.Format) error) {
	types := map[report.Format]string{report.CSV: "text/csv; charset=utf-8", report.HTML: "text/html; charset=utf-8", report.JSON: "application/json"}
	w.Header().Set("Content-Type", types[f])
	w.Header().Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", name+"."+string(f)))
	_ = write(w, f) // A write error means that the client has disconnected.
}
