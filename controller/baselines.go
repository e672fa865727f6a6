package controller

import (
	"time"

	"github.com/tidegate/tidegate/policy"
)

// baselineReport holds the results of baseline checks, and the log time of their report.
type baselineReport struct {
	checks []policy.BaselineCheck
	at     time.Time
}

// ReportBaselines replaces the results of the checks that decide.WantedBaselineChecks asks for. The
// leader uses them for merged rules within a second. The caller must not modify them afterwards.
func (c *Controller) ReportBaselines(checks []policy.BaselineCheck) {
	c.loads.baselines.Store(&baselineReport{checks: checks, at: c.logTime()})
}

// baselinesSince returns the latest baseline checks, or nil if they were reported before t or the
// receiver is nil.
func (x *linkLoads) baselinesSince(t time.Time) []policy.BaselineCheck {
	if x == nil {
		return nil
	}
	if r := x.baselines.Load(); r != nil && !r.at.Before(t) {
		return r.checks
	}
	return nil
}
