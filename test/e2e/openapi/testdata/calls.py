import os

import openapi_client as api

client = api.ClientApi(api.ApiClient(api.Configuration(host=os.environ["CLIENT_URL"])))
admin = api.AdminApi(api.ApiClient(api.Configuration(host=os.environ["ADMIN_URL"])))

print("remaining", client.check(check=api.Check(limit="api", key="ann")).remaining)
try:
    client.check(check=api.Check(limit="api", key="ann", cost=2))
except api.ApiException as error:
    print("denied", error.status)
print("batch", client.check_batch(api.Batch(checks=[api.Check(limits=["daily"], key="ann")])).results[0].remaining)
print("limit", admin.put_limit("new", api.LimitSpec(rate="3/h")).burst)
print("override", admin.patch_override("api", "bob", api.OverridePatch(rate="7/h")).actual_instance.burst)
print("reset", admin.reset_key("api", key="ann").actual_instance.remaining)
print("reset all", admin.reset_key("daily", all=True).actual_instance.count)
print("most denied", admin.get_top("api").keys[0].denied)
print("busiest", admin.get_top("api", by="checks").keys[0].checks)
print("cluster", admin.get_overview().cluster)
