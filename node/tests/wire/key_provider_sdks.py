"""The providers' own SDKs make the calls of a rotation at the stand-ins of `key_providers.py`, and validate their answers.

It runs with the Python that has `provider_sdks/requirements.txt`. Every client is given its stand-in's loopback address.
"""

from datetime import UTC, datetime, timedelta

import cloudflare
import openai
import openrouter
from basics import check, equal
from key_providers import ADMIN_KEY, Cloudflare, OpenAi, OpenRouter

DAY_S = 86_400
TOMORROW = datetime.now(UTC) + timedelta(seconds=DAY_S)
STRICT = {"max_retries": 0, "_strict_response_validation": True}


def filled(provider):
    for number in range(120):
        provider.make(f"other {number}", provider.first_limits, DAY_S)
    provider.use(provider.first.value)
    return provider, provider.url + provider.prefix


def is_copy(provider, value):
    key = provider.find(value)
    equal(key.limits, provider.first_limits, f"the limits that the SDK of {provider.name} has sent")
    check(abs(key.lifetime_s - DAY_S) < 600, f"the lifetime at {provider.name}: {key.lifetime_s}")


def at_openai():
    mock, url = filled(OpenAi())
    projects = openai.OpenAI(api_key="unused", admin_api_key=ADMIN_KEY, base_url=url, **STRICT).admin.organization.projects
    keys = list(projects.api_keys.list(mock.account, limit=100))
    equal((len(keys), keys[0].spend_limit.threshold_amount, bool(keys[0].last_used_at)), (121, 5000, True), "OpenAI's list")
    made = projects.service_accounts.create(mock.account, name="new", expires_in_seconds=DAY_S, **mock.first_limits)
    is_copy(mock, made.api_key.value)
    openai.OpenAI(api_key=made.api_key.value, base_url=url, **STRICT).models.list()
    check(projects.service_accounts.delete(made.id, project_id=mock.account).deleted and len(mock.keys) == 121, "OpenAI's deletion")


def at_openrouter():
    mock, url = filled(OpenRouter())
    client = openrouter.OpenRouter(api_key=ADMIN_KEY, server_url=url)
    pages = [client.api_keys.list(request={"include_disabled": True, "include_expired": True, "offset": offset}).result.data for offset in (0, 100)]
    equal(([len(page) for page in pages], bool(pages[1][-1].last_used_at)), ([100, 21], True), "OpenRouter's list")
    made = client.api_keys.create(name="new", expires_at=TOMORROW, **mock.first_limits)
    is_copy(mock, made.key)
    [assigned] = client.guardrails.list_key_assignments(offset=0, limit=100).result.data
    client.guardrails.bulk_assign_keys(id=assigned.guardrail_id, key_hashes=[made.data.hash])
    equal(mock.find(made.key).guardrail, mock.first.guardrail, "the guardrail")
    check(client.api_keys.delete(hash=made.data.hash).DELETED and len(mock.keys) == 121, "OpenRouter's deletion")


def at_cloudflare():
    mock, url = filled(Cloudflare())
    tokens = cloudflare.Cloudflare(api_token=ADMIN_KEY, base_url=url, **STRICT).accounts.tokens
    listed = list(tokens.list(account_id=mock.account, include_expired=True, per_page=50))
    equal((len(listed), listed[0].condition.request_ip.in_, bool(listed[0].last_used_on)), (121, ["192.0.2.0/24"], True), "Cloudflare's list")
    made = tokens.create(account_id=mock.account, name="new", expires_on=TOMORROW, **mock.first_limits)
    is_copy(mock, made.value)
    equal(cloudflare.Cloudflare(api_token=made.value, base_url=url, **STRICT).accounts.tokens.verify(account_id=mock.account).id, made.id, "the token")
    check(tokens.delete(made.id, account_id=mock.account).id == made.id and len(mock.keys) == 121, "Cloudflare's deletion")


at_openai()
at_openrouter()
at_cloudflare()
