package httpapi

import (
	"slices"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/request"
)

// preferEach is the query with which the header Prefer applies to each check of a batch. An older node would ignore the header, but
// refuses a query before it takes anything.
const preferEach = "prefer=each"

func (s *Server) postChecks(x *exchange) error {
	if string(x.query) == preferEach {
		x.query = nil
	} else {
		x.ignoresPrefer = true
	}
	if err := x.acceptBody(maxChecksBody); err != nil {
		return err
	}
	client, err := s.admit(x)
	if err != nil {
		s.refusedBatch(x, err)
		return err
	}
	turn, err := s.gate.Wait(x.ctx, x.peer, len(x.body))
	defer turn.End()
	if err != nil {
		return err
	}
	d, err := newDecoder(x.body)
	if err != nil {
		return err
	}
	err = d.checks(&x.fields, func(wrong error) {
		if wrong == nil {
			x.checks, wrong = x.fields.AppendItemized(x.checks, client)
		}
		if wrong != nil {
			x.span.Rejected(wrong)
			s.refused(x, &x.fields.Request, wrong)
		}
		x.wrong = append(x.wrong, wrong)
	})
	if err != nil {
		return err
	}
	if err := x.dropAbandoned(); err != nil {
		return err
	}
	if len(x.checks) > 0 {
		x.answers = append(x.answers, make([]node.Answer, len(x.checks))...)
		s.gate.Decide(x.ctx, client, turn.Waited, x.checks, x.answers)
	}
	s.writeResults(x)
	return nil
}

// writeResults writes one result for each entry of a batch, in order: its decision, or what is wrong with it.
func (s *Server) writeResults(x *exchange) {
	x.out = append(x.out, `{"results":[`...)
	form := x.preferredForm()
	checks, answers := x.checks, x.answers
	for i, err := range x.wrong {
		if i > 0 {
			x.out = append(x.out, ',')
		}
		if err == nil {
			res, parts := request.FirstResponse(checks, answers)
			err = res.Err
			if err == nil {
				err = s.releaseAbandoned(x, res.Lease, checks[:parts], answers[:parts])
			}
			if err == nil {
				x.appendDecision(form, &res, slices.ContainsFunc(checks[:parts], isCharge))
			}
			checks, answers = checks[parts:], answers[parts:]
		}
		if err != nil {
			x.out = request.AppendError(x.out, request.AsError(err))
		}
	}
	x.out = append(x.out, "]}\n"...)
}

func isCharge(c node.Check) bool { return c.Charge }

// refusedBatch records the checks of a batch from an unauthorized sender. It does not decode a large body, so that such
// a sender causes no more work than with a single check.
func (s *Server) refusedBatch(x *exchange, refusal error) {
	if len(x.body) > maxCheckBody {
		s.refused(x, nil, refusal)
	} else if d, err := newDecoder(x.body); err == nil {
		_ = d.checks(&x.fields, func(error) { s.refused(x, &x.fields.Request, refusal) }) // the response is the refusal in any case
	}
}
