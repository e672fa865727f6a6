package webui

import (
	"maps"
	"net/http"
	"slices"

	"github.com/tidegate/tidegate/internal/report"
)

// documents returns the handlers of the reports and downloads, by http.ServeMux pattern.
func (d *Desk) documents() map[string]http.Handler {
	return map[string]http.Handler{
		"/report":                       http.HandlerFunc(d.serveReport),
		"/attacks/{id}/report":          http.HandlerFunc(d.serveReport),
		"/incidents/{id}/report":        http.HandlerFunc(d.serveReport),
		"/incidents/{id}/evidence.csv":  d.serveEvidence(report.CSV),
		"/incidents/{id}/evidence.json": d.serveEvidence(report.JSON),
		"/drills/{name}":                http.HandlerFunc(d.serveDrill),
	}
}

// Paths returns the sorted http.ServeMux patterns of all pages, reports and downloads.
func Paths() []string {
	paths := slices.Collect(maps.Keys(new(Desk).documents()))
	for _, p := range append(allPages(), drillsPage("")) {
		paths = append(paths, p.path)
	}
	slices.Sort(paths)
	return paths
}
