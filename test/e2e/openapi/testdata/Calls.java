import org.openapitools.client.*;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

class Calls {
    public static void main(String[] args) throws Exception {
        var client = new ClientApi(new ApiClient().setBasePath(System.getenv("CLIENT_URL")));
        var admin = new AdminApi(new ApiClient().setBasePath(System.getenv("ADMIN_URL")));

        var check = new Check().limit("api").key("ann");
        System.out.println("remaining " + client.check(null, null, null, null, check).getRemaining());
        try {
            client.check(null, null, null, null, check.cost(2L));
        } catch (ApiException e) {
            System.out.println("denied " + e.getCode());
        }
        var batch = new Batch().addChecksItem(new Check().addLimitsItem("daily").key("ann"));
        System.out.println("batch " + client.checkBatch(batch, null, null, null).getResults().get(0).getRemaining());
        System.out.println("limit " + admin.putLimit("new", new LimitSpec().rate("3/h"), null, null, null).getBurst());
        var patch = new OverridePatch().rate("7/h");
        System.out.println("override " + admin.patchOverride("api", "bob", patch, null, null).getKeyOverride().getBurst());
        System.out.println("reset " + admin.resetKey("api", null, null, null, "ann", null).getKeyState().getRemaining());
        System.out.println("reset all " + admin.resetKey("daily", null, null, null, null, true).getKeyTotals().getCount());
        System.out.println("most denied " + admin.getTop("api", null).getKeys().get(0).getDenied());
        System.out.println("busiest " + admin.getTop("api", "checks").getKeys().get(0).getChecks());
        System.out.println("cluster " + admin.getOverview().getCluster());

        // With the manual's options, the responses of a later release do not throw.
        Readiness.fromJson("{\"status\": \"added\", \"added\": 1}");
    }
}
