package main

import (
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/tidegate/tidegate/integration/defence/judge"
)

func newTable(out io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(out, 0, 0, 2, ' ', 0) }

func formatSeconds(n float64) string {
	if n < 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

// printScores prints a row for each scenario of the run. If details is true, it also prints a row
// for each service.
func printScores(out io.Writer, r *run, details bool) error {
	fmt.Fprintf(out, "%s, seed %d\n", r.title(), r.Seed)
	table := newTable(out)
	fmt.Fprintln(table, "SCENARIO\tDELIVERED\tUNDEFENDED\tACHIEVABLE\tOUTCOME\tVERDICT\tSECONDS\tSTOPPED\tRULES\tCHANGES\tOFFLINE S\tPAGED AT\tINCIDENTS\tWORST KEPT")
	for _, s := range r.Scores {
		verdict := s.Verdict
		if s.FalseAlarm && s.Verdict != judge.FalseAlarm {
			verdict += ", " + string(judge.FalseAlarm)
		}
		switch {
		case s.Discarded:
			verdict += ", DISCARDED"
		case s.WouldDefend:
			verdict += ", listed with a rule that would defend"
		case s.Reported && s.Rules == 0:
			verdict += ", listed"
		}
		fmt.Fprintf(table, "%s\t%.1f\t%.1f\t%.1f\t%s %s\t%s\t%s\t%.1f\t%d\t%d\t%d\t%s\t%d\t%.1f %s\n", s.Scenario, s.Delivered, s.Undefended, s.Achievable,
			s.Outcome, s.Harmed, verdict, formatSeconds(float64(s.Seconds)), s.Stopped, s.Rules, s.Changes,
			s.Operator.OfflineSeconds, formatSeconds(float64(s.Operator.FirstPage)), s.Operator.Incidents, s.WorstKept, s.Worst)
		if !details {
			continue
		}
		for _, service := range s.Services {
			fmt.Fprintf(table, "  %s\t%.1f\t%.1f\t%.1f\t\t\t\t\t\t\t\t\t\t\n", service.Name, service.Delivered, service.Undefended, service.Achievable)
		}
	}
	fmt.Fprintln(table)
	return table.Flush()
}

// printSummaries prints a row for each run.
func printSummaries(out io.Writer, runs []*run) error {
	table := newTable(out)
	fmt.Fprintln(table, "RUN\tSEED\tONLINE\tDELIVERED\tUNDEFENDED\tACHIEVABLE\tDEFENDED\tOR LISTED\tMEDIAN S\tWORSE\tFALSE ALARMS\tDISCARDED\tLIMITED\tLINKS")
	for _, r := range runs {
		s := r.Summary
		fmt.Fprintf(table, "%s\t%d\t", r.title(), r.Seed)
		if s.Events == 0 {
			fmt.Fprint(table, "-\t-\t-\t-\t-\t-\t-\t")
		} else {
			fmt.Fprintf(table, "%d of %d\t%.1f\t%.1f\t%.1f\t%d of %d\t%d\t%s\t", s.Online, s.Events,
				s.Delivered, s.Undefended, s.Achievable, s.Defended, s.Attacks, s.Defended+s.WouldDefend, formatSeconds(s.MedianSeconds))
		}
		fmt.Fprintf(table, "%d\t%d\t%d\t%d\t%d\n", s.Worse, s.FalseAlarms, s.Discarded, s.Limited, s.LinksTouched)
	}
	for _, r := range runs {
		for _, failure := range r.Failures {
			fmt.Fprintf(table, "FAIL %s, seed %d: %s\n", r.title(), r.Seed, failure)
		}
	}
	return table.Flush()
}
