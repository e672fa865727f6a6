package notify

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// customerMailAlerts returns an alert for each customer with a contact to whom email has failed or
// may arrive late.
func (n *Notifier) customerMailAlerts(s *policy.State) []Alert {
	failuresByCustomer := make(map[inventory.CustomerID][]string)
	for m := range s.Untold() {
		failuresByCustomer[m.Customer] = append(failuresByCustomer[m.Customer], fmt.Sprintf("M%d: %s", m.ID, m.NotTold()))
	}
	if n.deps.MailFailures != nil {
		for id, failures := range n.deps.MailFailures() {
			for _, text := range failures {
				if !slices.ContainsFunc(failuresByCustomer[id], func(known string) bool { return strings.Contains(known, text) }) {
					failuresByCustomer[id] = append(failuresByCustomer[id], text)
				}
			}
		}
	}
	var out []Alert
	for _, id := range slices.Sorted(maps.Keys(failuresByCustomer)) {
		all := failuresByCustomer[id]
		out = append(out, newAlert("TidegateCustomerNotTold", severityInfo, customerIncidentLabel(id),
			customerName(s, id)+": email to a contact has failed or is delayed. Call the customer.",
			reason.List(all, strings.Clone)+". See the contacts with: tidegate customer show "+string(id)).withLabel("customer", string(id)))
	}
	return out
}

// staffMailAlerts returns an alert for each staff address whose last email failed.
func (n *Notifier) staffMailAlerts() []Alert {
	var out []Alert
	for _, m := range n.mailers {
		if failure := m.failure.Load(); failure != nil {
			summary := "Cannot email alerts to " + m.to + "."
			out = append(out, newAlert("TidegateStaffMailFails", severityWarning, "staff mail", summary, mail.OneLine(*failure)).withLabel("address", m.to))
		}
	}
	return out
}
