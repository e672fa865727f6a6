package inventory

// Weakest returns a synthetic Router that represents the least capable client of the route
// reflector d, or nil if d is not a route reflector. Rules are validated and counted for both the
// reflector and that client.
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

// TableSize returns the configured number of filter entries of the router itself. It returns 0 for
// a route reflector, whose MaxEntries describes its clients.
func (d *Router) TableSize() int {
	if d.Clients > 0 {
		return 0
	}
	return d.MaxEntries
}
