package inventory

// Weakest is a router that stands for the clients of this one, a route reflector: the weakest of them. Nil: it is none. Rules are judged,
// and counted, for both.
func (d *Router) Weakest() *Router {
	if d.Clients == 0 {
		return nil
	}
	out := *d
	out.Name = "behind " + d.Name
	out.Profile = d.ClientProfile
	out.Clients = 0
	out.ClientProfile = ""
	return &out
}

// TableSize is MaxEntries as far as it is about the router itself, and not about those behind it.
func (d *Router) TableSize() int {
	if d.Clients > 0 {
		return 0
	}
	return d.MaxEntries
}
